"""A comparison trains again only if there is something to find."""

import pytest

import flame
from flame.runtime.replay.recorded_results import RecordedResults
from flame.store.rundir import RunDir, RunPair
from parity.reports.diff_command import main as diff
from tests.parity.edits import Edit, cycle_is
from tests.parity.fixtures import condition
from tests.parity.printing import text
from tests.store.other_code import edited_flame

pytestmark = pytest.mark.usefixtures("real_replay")


@pytest.fixture
def unstored(tmp_path):
    """Two equal simulations whose updates didn't fit their budget."""
    chosen, world = condition(stop={"cycles": 4}), flame.World(blobs="1KiB")
    return RunPair(*(RunDir(flame.run(chosen, world, runs=tmp_path).path) for _ in range(2)))


@pytest.fixture
def computed(monkeypatch):
    requests, compute = [], RecordedResults.instead_of_stored

    def noting(self, request, *more):
        requests.append(request)
        return compute(self, request, *more)

    monkeypatch.setattr(RecordedResults, "instead_of_stored", noting)
    return requests


@pytest.mark.slow
def test_equal_runs_are_not_trained_again(unstored, computed, judge):
    report = judge(unstored, "P0", "L1", force=True)
    assert (report.verdict, report.of("P0").verdict) == ("EQUAL", "SKIP")
    assert "real and sim not replayed: a replay would train again" in text(report)
    assert diff([str(unstored.real.path), str(unstored.sim.path)]) == 0
    assert not computed


def test_runs_that_differ_are_replayed(unstored, computed, judge):
    Edit(unstored.sim).set("agg_round", cycle_is(2), model="other")
    assert "sim doesn't replay as recorded" in text(judge(unstored, "P0", "L1", force=True))
    assert computed


@pytest.mark.slow
def test_runs_of_other_code_are_replayed(unstored, judge):
    with edited_flame():
        assert judge(unstored, "P0", "L1", force=True).of("P0").verdict == "PASS"
