"""A sample of `bench/faults/kill_matrix.py`: after any process is killed, no process stays behind.

The files that are left can be read.
"""

import signal
from pathlib import Path

import pytest

from bench.faults.kill_matrix import BLOWS, MOMENTS, Blow, Outcome, right, struck

pytestmark = pytest.mark.slow

SAMPLE = [
    (Blow("group", signal.SIGINT), "start"), (Blow("launcher", signal.SIGKILL), "middle"),
    (Blow("aggregator", signal.SIGKILL), "middle"), (Blow("launcher", signal.SIGTERM), "end"),
]  # fmt: skip


@pytest.mark.real
@pytest.mark.parametrize(("blow", "moment"), SAMPLE, ids=lambda value: str(value).replace(" ", "-"))
def test_no_process_stays_behind(blow: Blow, moment: str, tmp_path: Path) -> None:
    outcome = struck(blow, moment, tmp_path)
    assert outcome.faults == [], outcome
    assert not outcome.missed


@pytest.mark.parametrize("moment", MOMENTS)
@pytest.mark.parametrize("blow", BLOWS, ids=str)
def test_a_wrong_outcome_is_reported(blow: Blow, moment: str) -> None:
    for verdict in right(blow, moment):
        assert Outcome(blow, moment, False, verdict, (), 0.0, 3, "").faults == []
        assert Outcome(blow, moment, False, verdict, ("7 python",), 0.0, 3, "torn").faults == [
            "left: 7 python",
            "telemetry: torn",
        ]
    assert Outcome(blow, moment, False, "STARVED", (), 0.0, 3, "").faults == ["verdict STARVED"]
