"""The synthetic runs have the same fields, and get the same verdicts, as real simulations.

`tests/pairs` tests pairs over MQTT.
"""

from pathlib import Path

import polars as pl
import pytest

from flame.config import World
from flame.launch.run import run
from flame.store.rundir import RunDir, RunPair
from flame.telemetry.columns import KINDS
from parity.engine import Options, check
from parity.invariants.laws import check_run
from parity.rungs import LADDER
from tests.parity.fixtures import asynchronous, write_run
from tests.parity.mutations import METHODS


@pytest.fixture(scope="module", params=[*METHODS, "async"])
def simulated(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> RunDir:
    """A run of the real simulator on the toy task."""
    chosen = METHODS.get(request.param) or asynchronous()
    return RunDir(run(chosen, World(kind="sim"), runs=tmp_path_factory.mktemp("runs")).path)


def _filled(frame: pl.DataFrame) -> set[str]:
    """Return the columns that have a value in some row."""
    return {column.name for column in frame if column.null_count() < column.len()}


MEASURED_ELSEWHERE = {"phases", "stamp_ns", "_stamp_ns"}
"""Columns that a synthetic run fills where the simulator may not, or the other way round: nothing
judges by them.
"""


@pytest.fixture(scope="module")
def synthetic(simulated, tmp_path_factory):
    return write_run(tmp_path_factory.mktemp("synthetic"), simulated.condition, "sim")


@pytest.mark.slow
@pytest.mark.parametrize(
    "kind", sorted(KINDS.keys() - {"peer", "intrusion", "fault", "resource", "lateness"})
)
def test_synthetic_runs_have_the_fields_of_simulated_ones(
    kind: str, simulated: RunDir, synthetic: RunDir
) -> None:
    theirs, ours = (
        _filled(one.telemetry.frame(kind)) - MEASURED_ELSEWHERE for one in (simulated, synthetic)
    )
    assert theirs == ours


@pytest.mark.slow
def test_a_simulated_run_satisfies_every_law(simulated: RunDir) -> None:
    unkept = {
        ruling.law.name: ruling.result.faults
        for ruling in check_run(simulated)
        if ruling.holds is not True
    }
    assert unkept == {"belief": [], "withheld": [], "given_up": []}


@pytest.mark.slow
@pytest.mark.usefixtures("real_replay")
def test_a_simulated_run_agrees_with_itself(simulated: RunDir) -> None:
    report = check(RunPair(simulated, simulated), LADDER, Options(force=True))
    assert [
        (result.rung.id, result.reason)
        for result in report.results
        if result.verdict in ("FAIL", "ERROR")
    ] == []
    assert report.of("P0").finding.n > 100  # type: ignore[operator]


@pytest.mark.usefixtures("real_replay")
def test_rungs_about_absences_pass_on_a_modelled_network(tmp_path: Path) -> None:
    away = {"trace": "phone_2st", "time_scale": 6000.0, "abandon_s": 9000.0}
    chosen = asynchronous(
        availability=away,
        awareness="none",
        network={"seconds": 0.5, "down_mbit": 0.01, "up_mbit": 0.01},
    )
    far = RunDir(run(chosen, World(kind="sim"), runs=tmp_path).path)
    report = check(RunPair(far, far), LADDER, Options(force=True))
    assert far.telemetry.frame("withheld").height > 0
    assert [ruling.law.name for ruling in check_run(far) if ruling.holds is not True] == ["belief"]
    assert {name: report.of(name).verdict for name in ("A6", "C2w", "K6", "K10")} == dict.fromkeys(
        ("A6", "C2w", "K6", "K10"), "PASS"
    )
