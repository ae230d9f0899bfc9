"""What a plan of faults does to the due of an update, worked out by hand."""

from statistics import fmean
from typing import Any

import pytest

import flame
from flame.config.fingerprint import condition_fp, run_fp
from flame.config.fleet.faults import FaultModel, Faults
from flame.core.time import SECOND
from flame.errors import ConfigError
from flame.telemetry.records import Dispatch
from tests.determinism.study import simulate


def condition(**faults: Any) -> flame.Condition:
    """Each of three clients works from 1 to 5 s, and its update arrives at 6 s."""
    return flame.Condition(
        task="surrogate",
        clients=3,
        buffer_size=3,
        delays={"values": [4.0]},
        network={"seconds": 1.0},
        faults=faults,
        stop={"cycles": 1},
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "outages", "dues"),
    [
        ("partitions", [], [6, 6, 6]),
        ("partitions", [("t1", 0, 2)], [6, 8, 6]),  # the assignment waits
        ("partitions", [("t1", 2, 3)], [6, 6, 6]),  # work goes on
        ("partitions", [("w0", 4, 3)], [8, 6, 8]),  # the updates wait
        ("partitions", [("t2", 6, 3), ("broker", 5, 2)], [8, 8, 10]),
        ("crashes", [("t1", 2, 1)], [6, 8, 6]),  # work starts again at 3 s
        ("crashes", [("t1", 6, 1), ("w1", 2, 1)], [6, 12, 6]),  # and again at 7 s
        ("crashes", [("t1", 5, 1)], [6, 7, 6]),  # it was done
        ("crashes", [("broker", 2, 1)], [6, 6, 6]),
        ("crashes", [("aggregator", 2, 1)], [8, 8, 8]),
    ],
)
def test_outages_move_dues(kind: str, outages: list[Any], dues: list[int]) -> None:
    plan = {kind: [{"who": who, "at_s": at, "for_s": long} for who, at, long in outages]}
    assert [each.due_ns / SECOND for each in simulate(condition(**plan)).of(Dispatch)] == dues


@pytest.mark.slow
def test_messages_take_as_long_as_expected() -> None:
    """Attempts are geometric: 0.2 / 0.8 retries of 2 s, and 0.3 of the messages take 2 s more."""
    model = FaultModel(Faults(lost=0.2, retry_s=2, late=0.3, late_s=4, doubled=0.5), ["t0"], 1)
    taken = [model.arrival("up", "t0", assign, 0) / SECOND for assign in range(10_000)]
    assert fmean(taken) == pytest.approx(0.5 + 0.6, abs=0.05)
    copies = [model.fate("down", assign, 0).copies for assign in range(10_000)]
    assert fmean(copies) == pytest.approx(0.8 * 1.5, abs=0.03)


def test_both_seeds_choose_the_messages() -> None:
    models = [FaultModel(Faults(late=1, seed=a), ["t0"], b) for a, b in ((0, 0), (0, 1), (1, 0))]
    assert len({model.fate("up", 1, 0) for model in models}) == 3


def test_only_a_plan_with_faults_changes_the_fingerprints() -> None:
    for fingerprint in (run_fp, condition_fp):
        assert fingerprint(condition()) == fingerprint(condition(lost=0.0, seed=3))
        assert fingerprint(condition()) != fingerprint(condition(lost=0.1))


@pytest.mark.parametrize("who", ["t3", "w2", "server", ""])
def test_an_unknown_name_is_refused(who: str) -> None:
    with pytest.raises(ConfigError, match=rf"(?s)`{who}`.*t0 to t2, w0 to w1"):
        condition(crashes=[{"who": who, "at_s": 1}])
