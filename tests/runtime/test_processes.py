"""More processes change no bit, and are used only where they help."""

import os
import signal
from concurrent.futures import BrokenExecutor
from contextlib import closing
from dataclasses import replace
from multiprocessing import active_children
from threading import Event

import orjson
import pytest
import torch
from rich.console import Console

import flame
from flame.cli.screens import run_batch
from flame.cli.screens.confirmation import MakingFlags
from flame.cli.screens.study import RunsScreen
from flame.config.experiments import load
from flame.config.fingerprint import run_fp
from flame.core.computations import Work
from flame.launch.folder.stop_requests import request_stop
from flame.launch.preflight.estimates.duration import runs_at_once
from flame.launch.preflight.estimates.measurements import LearnerFacts, MachineResources
from flame.launch.preflight.run_plan import RunPlan
from flame.launch.run import RunJob
from flame.runtime.compute import pool, pool_process, pool_size
from flame.runtime.compute.executors import attempt
from flame.runtime.compute.learner_setup import open_learner
from flame.study.local_processes import Processes
from flame.study.planned_runs import RunBatch
from flame.study.study import _elsewhere
from flame.tasks.pytorch import frozen_weights
from tests.pairs.support import Harm
from tests.runtime.wide import models, wide
from tests.waiting import EVENT_S

AUTO = flame.World(pool="auto")
UNEVEN = wide("scaffold", loop="async", concurrency=4, delays={"lognormal": {}})


@pytest.fixture(scope="module")
def inline(tmp_path_factory):
    return models(flame.run(UNEVEN, runs=tmp_path_factory.mktemp("inline")))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("machine", "processes"),
    [
        ({}, 3),
        ({"can_fork": lambda *_: False, "START_S": -1e9}, 3),
        ({"can_fork": lambda *_: False, "START_S": 1e9}, None),
        ({"TASK_S": 1e9}, None),
        ({"available_memory": lambda: 0}, None),
        ({"usable_cores": lambda: 1}, None),
    ],
    ids=["forks", "new processes", "short run", "short work", "no memory", "one core"],
)
def test_auto_follows_work_and_machine(machine, processes, inline, tmp_path, monkeypatch):
    usual = {"usable_cores": lambda: 3, "available_memory": lambda: 1 << 40, "TASK_S": -1.0}
    for name, value in (usual | machine).items():
        monkeypatch.setattr(pool_size, name, value)
    before = {*active_children()}
    run = flame.run(UNEVEN, AUTO, runs=tmp_path)
    assert models(run) == inline
    assert orjson.loads(run.frame("step_timing")["counts"][0]).get("processes") == processes
    assert {*active_children()} <= before


def test_a_pool_runs_ahead_only_as_far_as_results_have_room(monkeypatch):
    monkeypatch.setattr(pool, "AHEAD_BYTES", 0)
    learner = open_learner(wide())
    with closing(pool.Pool(learner, 1)) as one:
        claims = [one.submit(Work("t0", 0, 0, n, dict(learner.facts.init))) for n in range(5)]
        claims[2].due = -1
        assert claims[4].wait().result == learner.run(claims[4].task)
        assert [each.finished is not None for each in claims] == [False, False, True, False, True]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "said"),
    [(lambda: Event().wait(EVENT_S), "hangs in a fork"), (lambda: os._exit(1), "has ended")],
)
def test_auto_goes_on_without_processes_that_fail(fault, said, inline, tmp_path, monkeypatch):
    monkeypatch.setattr(pool_size, "usable_cores", lambda: 2)
    monkeypatch.setattr(pool_process, "attempt", lambda *_: fault())
    monkeypatch.setattr(pool_process, "IDLE_S", 0.1 if "hangs" in said else EVENT_S)
    ui = Harm(tmp_path, 99, print)
    assert models(RunJob(UNEVEN, AUTO, runs=tmp_path).make(ui)) == inline
    assert said in ui.notes[-1]


def test_a_process_with_other_data_or_results_is_refused():
    learner, other = open_learner(wide()), open_learner(wide(seed=2))
    work = Work("t0", 0, 0, 0, dict(learner.facts.init))
    with closing(pool.Pool(learner, 0)) as empty:
        with pytest.raises(BrokenExecutor, match="other data or results"):
            empty.grow([other], (work, attempt(learner, work)))
        other.facts = replace(other.facts, data="changed")
        with pytest.raises(BrokenExecutor, match="other data or results"):
            empty.grow([other])


def test_frozen_weights_are_mapped_only_where_they_are_equal(tmp_path, monkeypatch):
    monkeypatch.setattr(frozen_weights, "SMALLEST_BASE", 1)
    is_mapped = []
    for seed in (1, 1, 2):
        torch.manual_seed(seed)
        module = torch.nn.Linear(300, 300).bfloat16().requires_grad_(False)
        before = module.weight.clone()
        frozen_weights.share_frozen(module, tmp_path)
        assert torch.equal(module.weight, before)
        is_mapped.append(
            any(module.weight.data_ptr() in at for at in frozen_weights.mapped_files())
        )
        module.weight.zero_()  # reaches no other process
    assert is_mapped == [True, True, False]


@pytest.mark.slow
def test_threads_are_part_of_the_condition(tmp_path):
    of = wide(threads=2, stop={"rounds": 2})
    assert run_fp(of) != run_fp(wide(stop={"rounds": 2}))
    learner, seen = open_learner(of), set()
    learner.task.model.module.register_forward_hook(lambda *_: seen.add(torch.get_num_threads()))
    learner.run(Work("t0", 0, 0, 0, dict(learner.facts.init)))
    assert (seen, torch.get_num_threads()) == ({2}, 1)
    assert flame.pair(of, runs=tmp_path, wait=False, workers=1).verdict == "EQUAL"


def plan_of(conditions, runs, world=AUTO):
    first = load(None).resolve("toy")[0]
    return RunPlan("toy", [replace(first, condition=each) for each in conditions], [world], runs)


@pytest.mark.parametrize(
    ("unit_s", "commits", "seeds", "world", "expected"),
    [
        (1e-3, 10_000, 4, AUTO, 2),
        (1e-3, 10, 4, AUTO, 1),
        (1.0, 100, 3, AUTO, 1),
        (1e-3, 10_000, 4, flame.World(pool=0), 1),
    ],
)
def test_runs_go_side_by_side_where_that_is_faster(
    unit_s, commits, seeds, world, expected, tmp_path
):
    plan = plan_of([wide(seed=n, stop={"rounds": commits}) for n in range(seeds)], tmp_path, world)
    measured = LearnerFacts(unit_s=unit_s, samples=dict.fromkeys(plan.conditions[0].nodes, 8))
    assert (
        runs_at_once(plan, dict.fromkeys(plan.baselines, measured), MachineResources(2, 1 << 40, 1))
        == expected
    )


def test_runs_that_a_gate_can_make_long_go_side_by_side(tmp_path):
    for cap, expected in ((1, 1), (200, 2)):
        rules = [{"type": "variance", "threshold": 0.3}, {"type": "cap", "max": cap}]
        seeds = [flame.Condition(seed=n, commit=rules, stop={"rounds": 20}) for n in range(6)]
        plan, machine = plan_of(seeds, tmp_path, AUTO), MachineResources(2, 1 << 40, 1)
        measured = LearnerFacts(unit_s=1e-4, samples=dict.fromkeys(seeds[0].nodes, 8))
        assert runs_at_once(plan, dict.fromkeys(plan.baselines, measured), machine) == expected


def test_runs_whose_pool_cannot_fork_go_side_by_side(tmp_path):
    plan = plan_of(
        [wide(seed=n, stop={"rounds": 100}) for n in range(6)], tmp_path, flame.World(pool="auto")
    )
    samples, machine = dict.fromkeys(plan.conditions[0].nodes, 8), MachineResources(2, 1 << 40, 1)
    for forks, expected in ((True, 1), (False, 2)):
        measured = LearnerFacts(unit_s=0.1, samples=samples, forks=forks, opening_s=10)
        assert runs_at_once(plan, dict.fromkeys(plan.baselines, measured), machine) == expected


def side_by_side(plan):
    runs, screen = RunBatch.of(plan), RunsScreen(MakingFlags(), Console())
    with screen.following(runs):
        _elsewhere(runs, runs.waiting, Processes(2, screen.relay()), screen)
    return [screen._ends[id(arm)] for arm in runs.arms if arm.end]


@pytest.mark.slow
def test_a_run_beside_others_is_the_same_and_survives_their_errors(inline, tmp_path):
    plan = plan_of([wide(start_from=str(tmp_path / "missing")), UNEVEN], tmp_path)
    broken, ended = side_by_side(plan)
    assert "missing" in broken.broke
    assert models(ended.run) == inline
    assert ended.score == ended.run.curve()["score"][-1]


@pytest.mark.slow
@pytest.mark.parametrize("by", ["Ctrl-C", "flame stop"])
def test_an_interruption_ends_the_runs_in_order_and_starts_no_more(by, tmp_path, monkeypatch):
    started = []

    def interrupt(ui, name, world):
        started.append(name)
        if by == "flame stop":
            request_stop(tmp_path / name, by)
        elif len(started) == 2:
            os.kill(os.getpid(), signal.SIGINT)

    monkeypatch.setattr(run_batch._Labelled, "started", interrupt)
    monkeypatch.setattr(run_batch._Labelled, "closed", lambda *_: None)
    plan = plan_of([flame.Condition(stop={"cycles": 10**6}, commit=["agg_goal"])] * 3, tmp_path)
    assert [end.verdict for end in side_by_side(plan)] == ["INTERRUPTED"] * 2
