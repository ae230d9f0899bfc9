"""Rungs and laws about K and C, for a policy that changes them between cycles."""

from pathlib import Path
from shutil import rmtree
from typing import Any

import pytest

from flame.config import Condition
from flame.launch.run import run
from flame.store.rundir import RunDir, RunPair
from flame.telemetry.reader import COMPACTED
from parity.derived.cycle_sizes import check_sizes, over_concurrency, sizes_of
from parity.engine import Options, check
from parity.invariants.laws import check_run
from parity.run_pair import Run
from parity.rungs import LADDER
from tests.parity.edits import Edit, cycle_is
from tests.parity.fixtures import condition
from tests.parity.printing import text

TRACKING: dict[str, Any] = {
    "baseline": "tracking",
    "loop": "async",
    "clients": 6,
    "buffer_size": 2,
    "concurrency": 3,
    "staleness": "accept",
    "sizes": {
        "type": "var_tracking",
        "target": 2,
        "step": 1,
        "window": 1,
        "goal_min": 1,
        "goal_max": 4,
    },
    "commit": [{"type": "pool_size", "n": 7}],
    "stop": {"cycles": 20},
}
"""K goes up while the first bin drags on, then rests where 7 uploads take two cycles."""


@pytest.fixture
def tracked(tmp_path: Path) -> RunDir:
    return RunDir(run(condition(**TRACKING), runs=tmp_path).path)


def reread(path: Path) -> Run:
    """Return the run as its files are now."""
    rmtree(path / "telemetry" / COMPACTED)
    return Run("sim", RunDir(path))


@pytest.mark.slow
@pytest.mark.usefixtures("real_replay")
def test_a_run_with_changing_sizes_satisfies_every_law_and_equals_itself(tracked: RunDir) -> None:
    sizes = sizes_of(Run("sim", tracked))
    assert sizes["goal"].n_unique() > 1
    assert sizes["concurrency"].n_unique() > 1
    assert [
        (ruling.law.name, ruling.result.faults)
        for ruling in check_run(tracked)
        if ruling.holds is False
    ] == []
    report = check(RunPair(tracked, tracked), LADDER, Options(force=True))
    assert {
        result.rung.id for result in report.results if result.verdict in ("FAIL", "ERROR")
    } == set()


def test_concurrency_is_checked_with_the_c_of_the_cycle(tracked: RunDir) -> None:
    """The first cycles have C = 3. The largest C of the run would allow four clients."""
    first = tracked.telemetry.frame("dispatch").row(2, named=True)
    assert (first["cycle"], first["in_flight"]) == (0, 3)
    assert max(sizes.concurrency for sizes in tracked.condition.possible_sizes) == 6
    Edit(tracked).set("dispatch", lambda record: record["id"] == first["id"], in_flight=4)
    assert over_concurrency(reread(tracked.path)) == [
        f"id {first['id']} (cycle 0): 4 in flight, C = 3"
    ]


def test_sizes_must_be_constant_in_a_cycle_and_allowed(
    tracked: RunDir,
) -> None:
    assert not check_sizes(Run("sim", tracked)).faults
    Edit(tracked).set("agg_round", cycle_is(0), goal=1, concurrency=3)
    assert check_sizes(reread(tracked.path)).faults == [
        "cycle 0 has K 2, C 3, and K 1, C 3 in its agg_round",
        "cycle 0 has K 1, C 3, which its `sizes` don't allow",
    ]


@pytest.mark.slow
@pytest.mark.usefixtures("real_replay")
def test_a_report_shows_the_bounds_of_changing_sizes(tracked: RunDir) -> None:
    told = text(check(RunPair(tracked, tracked), LADDER, Options(force=True)), verbose=True)
    assert "sizes.type var_tracking" in told
    assert "6 clients, asynchronous rounds of 1 to 4, 2 to 6 at work" in told


@pytest.mark.slow
def test_sizes_are_those_of_the_last_change(tmp_path: Path) -> None:
    later = [{"cycle": 3, "set": {"sizes": TRACKING["sizes"]}}]
    changed = condition(**TRACKING | {"sizes": "static", "changes": later})
    stored = Run("sim", RunDir(run(changed, runs=tmp_path).path))
    assert sizes_of(stored)["goal"].n_unique() > 1
    assert check_sizes(stored).faults == []


@pytest.mark.slow_except("with_replacement")
@pytest.mark.parametrize("select", [{"type": "poisson", "rate": 0.4}, "with_replacement"])
def test_a_drawn_cohort_may_find_slots_in_use(select, tmp_path):
    """Those of the replacements of abandoned clients. Their updates can also exceed K."""
    chosen = Condition(
        baseline="fedsgd",
        seed=2,
        task={"features": 4, "samples": 24},
        clients=7,
        buffer_size=3,
        concurrency=3,
        select=select,
        availability={"trace": "syn_20", "time_scale": 2000, "abandon_s": 1200},
        awareness="none",
        stop={"cycles": 16},
    )
    made = RunDir(run(chosen, runs=tmp_path).path)
    closes = made.telemetry.frame("agg_round")
    assert (closes["concurrency"] > closes["goal"]).any()
    rulings = {each.law.name: each for each in check_run(made)}
    assert [name for name, each in rulings.items() if each.holds is False or each.broke] == []
    assert "has waited for the next commit" in rulings["merge"].result.note

    for kind in ("selection", "agg_round"):
        Edit(made).set(kind, cycle_is(0), concurrency=closes["goal"][0] + 1)
    assert "don't allow" in check_sizes(Run("sim", RunDir(made.path))).faults[0]
