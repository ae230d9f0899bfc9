"""Checks before a sweep: each problem is reported once, with the points that have it.

The number of parallel runs follows from their measured size.
"""

import pickle
from collections.abc import Callable
from pathlib import Path
from typing import Any

import orjson
import pytest

from flame.config import Condition
from flame.config.experiments import Resolved, load
from flame.config.world import World
from flame.launch.preflight import findings
from flame.launch.preflight.estimates import measurements, memory
from flame.launch.preflight.estimates.measurements import LearnerFacts, MachineResources
from flame.launch.preflight.estimates.memory import BOOKS_BYTES, room_for_runs
from flame.launch.preflight.run_plan import RunPlan
from flame.launch.progress_ui import Ui
from flame.launch.resumption.reuse_decision import decide
from flame.launch.run import run
from flame.store.rundir import RunDir
from flame.study.planned_runs import PlannedRun, RunBatch, plans_of
from flame.telemetry.checksums import forget_checksums
from tests.cli.fixtures import Flame

UNGATED: dict[str, Any] = {"commit": [{"type": "variance", "threshold": 50.0}]}


@pytest.fixture
def set_sweep(sections: dict[str, Any]) -> Callable[..., None]:
    """Return a function that defines a sweep in experiments.yaml."""

    def put(**block: Any) -> None:
        sections["sweeps"] = {
            "it": {"run_set": "small", "only": ["plain"], "seeds": [1, 2]} | block
        }

    return put


def test_a_problem_of_all_points_is_reported_once(
    set_sweep: Callable[..., None],
    sections: dict[str, Any],
    flame: Flame,
    tmp_path: Path,
    started_processes: list[str],
) -> None:
    sections["run_sets"]["small"] |= {
        "task": {"type": "text", "data": "r8"},
        "partition": {"type": "niid_label"},
    }
    set_sweep(grid={"server_opt.lr": [0.1, 0.2, 0.3]})
    for rest in ([], ["--force"], ["--dry-run"]):
        done = flame("sweep", "it", *rest)
        assert done.exit_code == 2
        assert done.output.count("data set `r8` isn't in") == 1
        assert "server_opt.lr=0.1," not in done.output
    assert (started_processes, (tmp_path / "runs").exists()) == ([], False)


@pytest.mark.slow
def test_a_warning_names_its_points_and_can_be_forced(
    set_sweep: Callable[..., None], flame: Flame, tmp_path: Path, started_processes: list[str]
) -> None:
    set_sweep(list=[UNGATED, UNGATED | {"buffer_size": 1}, {"buffer_size": 1}])
    refused = flame("sweep", "it")
    assert (refused.exit_code, started_processes) == (2, [])
    said = " ".join(refused.output.split())
    assert said.count("warning") == 1
    assert (
        "(at commit=variance(threshold 50.0), buffer_size=1 commit=variance(threshold 50.0))"
        in said
    )
    assert flame("sweep", "it", "--dry-run").exit_code == 2
    assert flame("sweep", "it", "--dry-run", "--force").exit_code == 0
    assert (started_processes, (tmp_path / "runs").exists()) == ([], False)


@pytest.mark.slow
@pytest.mark.warns("a variance rule, but no cap")
def test_only_missing_runs_are_checked(
    set_sweep: Callable[..., None], flame: Flame, tmp_path: Path, started_processes: list[str]
) -> None:
    set_sweep(list=[UNGATED, {"buffer_size": 1}])
    flame("sweep", "it", "--dry-run")
    for point, each in load(tmp_path / "experiments.yaml").swept("it"):
        if "commit" in point:
            run(each.condition, runs=tmp_path / "runs", run_set="small")
    done = flame("sweep", "it", "--dry-run")
    assert (done.exit_code, "warning" in done.output) == (0, False)
    assert "4 simulations: 2 done, 0 to resume, 2 to start" in done.output


def examine(arms: list[PlannedRun], runs: Path) -> findings.Findings:
    return findings.examine(*plans_of(arms, World(), runs))


def test_each_kind_of_model_is_measured_once(
    set_sweep: Callable[..., None], flame: Flame, monkeypatch: pytest.MonkeyPatch
) -> None:
    set_sweep(grid={"server_opt.lr": [0.1, 0.2], "eval.rows": [4, 8, 16]})
    measured: list[int | None] = []

    def measuring(condition: Condition, *worlds: World, **rest: Any) -> LearnerFacts:
        measured.append(condition.eval.rows)
        return measurements.measure(condition, *worlds, **rest)

    monkeypatch.setattr(findings, "measure", measuring)
    assert flame("sweep", "it", "--dry-run").exit_code == 0
    assert measured == [4, 8, 16]


def test_an_algorithm_that_is_another_at_some_points_is_named(
    set_sweep: Callable[..., None], sections: dict[str, Any], flame: Flame
) -> None:
    sections["run_sets"]["small"]["baselines"] = ["fedprox"]
    set_sweep(only=["fedprox"], grid={"method.mu": [0.0, 0.1], "method.epochs": [2]})
    [warning] = [
        row for row in flame("sweep", "it", "--dry-run").output.splitlines() if "mu:" in row
    ]
    assert warning.startswith("warning: fedprox: ")
    assert warning.endswith("(at method.epochs=2 method.mu=0.0)")


LARGE: dict[str, Any] = {
    "clients": 40,
    "concurrency": 20,
    "task": {"type": "toy", "features": 20_000, "samples": 8},
}
GATED = [{"type": "variance", "threshold": 0.3}, {"type": "cap", "max": 6}]


@pytest.mark.slow
def test_the_size_of_a_sweep_is_that_of_its_largest_run(
    set_sweep: Callable[..., None],
    sections: dict[str, Any],
    flame: Flame,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sections["run_sets"]["small"] |= LARGE
    sections["baselines"]["plain"]["commit"] = GATED
    set_sweep(grid={"buffer_size": [2, 20]}, seeds=[1])
    flame("sweep", "it", "--dry-run")
    arms = [
        PlannedRun(point, each) for point, each in load(tmp_path / "experiments.yaml").swept("it")
    ]
    plans = [
        RunPlan("small", [arm.resolved], [World(kind="sim")], tmp_path / "runs") for arm in arms
    ]
    small, large = (findings.examine(plan) for plan in plans)
    found = examine(arms, tmp_path / "runs")
    assert (
        small.machine.held
        < large.machine.held
        == found.machine.held
        > 20 * large.measured["plain"].vector
    )
    monkeypatch.setattr(
        measurements,
        "available_memory",
        lambda: found.machine.needed + (small.machine.held + large.machine.held) // 2,
    )
    [issue] = examine(arms, tmp_path / "runs").issues
    assert (issue.blocking, issue.what[-20:]) == (False, " (at buffer_size=20)")


def test_the_number_of_parallel_runs_follows_from_free_memory(monkeypatch) -> None:
    def room(cores: int, available: int, needed: int) -> int:
        machine = MachineResources(cores, available, needed // 2, needed - needed // 2)
        return room_for_runs([Condition.model_validate(SMALL)] * 99, machine)

    monkeypatch.setattr(memory, "peak_memory", lambda: 0)
    size = 1 << 30
    assert room(8, 4 * (size + BOOKS_BYTES), size) == 4
    assert room(2, 4 * (size + BOOKS_BYTES), size) == 2
    assert room(8, size, 2 * size) == 1
    assert room(8, 4 * (size + BOOKS_BYTES), size // 2) > 4


# ---- one simulation


SMALL: dict[str, Any] = {
    "clients": 4,
    "buffer_size": 2,
    "concurrency": 3,
    "commit": ["agg_goal"],
    "stop": {"cycles": 4},
}


def test_a_run_with_an_unusable_checkpoint_is_rebuilt_and_goes_on(tmp_path: Path) -> None:
    condition = Condition.model_validate(SMALL)
    cut = run(condition, runs=tmp_path, run_set="small").path
    forget_checksums(cut)
    (cut / "verdict.json").write_bytes(orjson.dumps({"verdict": "INTERRUPTED", "reason": "SIGINT"}))
    (cut / "checkpoint").write_bytes(pickle.dumps("another"))
    batch = RunBatch([arm := PlannedRun({}, Resolved("another", condition, {}))], World(), tmp_path)
    arm.follow(decide(batch.request_for(arm)))
    assert batch.job_for(arm).run(Ui()).path == cut
    verdicts = [RunDir(path).verdict for path in sorted(tmp_path.iterdir())]
    assert [verdict.verdict for verdict in verdicts if verdict] == ["COMPLETED"]
