"""Graphs and streams change no bit. Without `python -m tests.gpus`, they are only imitated."""

import os
import subprocess
import sys
import weakref
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest
import torch

import flame
from flame.core.computations import Evaluate, Work
from flame.launch.pair import compare
from flame.runtime.compute.concurrent_gpu_jobs import Overlapping
from flame.runtime.compute.learner_setup import open_learner
from flame.store.rundir import RunDir
from flame.system.warning import heard_by
from flame.tasks.device import Device, release
from flame.tasks.pytorch.cuda_graphs import batches, replicas
from flame.tasks.torch_mode import determinism
from tests.gpus import captured
from tests.gpus.captured import CASES, DEVICE, IS_REAL, examine, train
from tests.waiting import COMMAND_S

pytestmark = pytest.mark.usefixtures("gpu")
needs_cuda = pytest.mark.skipif(not IS_REAL, reason="needs CUDA")


def cases(everywhere, on_cuda):
    return [*everywhere, *(pytest.param(name, marks=needs_cuda) for name in on_cuda)]


@pytest.mark.slow_except("momentum and a schedule")
@pytest.mark.parametrize("name", cases(captured.CAPTURED, captured.REAL_CAPTURED))
def test_graphs_and_overlapping_jobs_change_no_bit(name):
    found = examine(CASES[name], DEVICE)
    assert found["launches"] > 0
    assert found["paused"] == captured.CLIENTS
    assert found["equals one at a time"]
    assert found["equals no graphs"]
    assert found["gap to plain"] < 1e-3


@pytest.mark.slow_except("branch on a value")
@pytest.mark.parametrize("name", cases(captured.NOT_CAPTURED, captured.REAL_NOT_CAPTURED))
def test_a_step_that_needs_its_python_is_not_captured(name):
    results, launches, _ = train(CASES[name], DEVICE)
    assert launches == 0
    assert results == train(CASES[name], DEVICE, replay_steps=False)[0]


@pytest.mark.slow
def test_a_full_gpu_gets_neither_replicas_nor_samples_and_has_the_same_bits(monkeypatch):
    usual = train(CASES["fedavg"], DEVICE)[0]
    for module in (replicas, batches):
        monkeypatch.setattr(module, "usable_bytes", lambda name: 1000)
    assert train(CASES["fedavg"], DEVICE) == (usual, 0, 1)


def train_and_listen(of):
    heard = []
    with heard_by(heard.append):
        return train(of, DEVICE)[0], [each.text for each in heard]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "name", "error"),
    [
        (replicas, "copy_module", torch.OutOfMemoryError("CUDA out of memory")),
        ("Stream", "capture", torch.OutOfMemoryError("CUDA out of memory")),
        ("Stream", "capture", RuntimeError("CUDA error: out of memory")),
        ("Stream", "watch", KeyError("a fault of flame's")),
    ],
)
def test_after_an_error_on_a_replica_the_run_goes_on_without(monkeypatch, owner, name, error):
    owner = replicas.Stream if owner == "Stream" else owner
    usual, works, calls = train(CASES["fedavg"], DEVICE)[0], getattr(owner, name), count()

    def fail_later(*args):
        if next(calls) >= 2:
            raise error
        return works(*args)

    monkeypatch.setattr(owner, name, fail_later)
    results, [said] = train_and_listen(CASES["fedavg"])
    assert results == usual
    assert str(error) in said


@pytest.mark.slow
def test_a_capture_that_meets_an_unseen_wait_ends_no_run(monkeypatch):
    of = CASES["branch on a value"]
    usual = train(of, DEVICE)[0]
    with monkeypatch.context() as patched:
        patched.setattr(replicas.Stream, "watch", lambda stream, step: (step(), False))
        results, [said] = train_and_listen(of)
    assert results == usual
    assert "without CUDA graphs" in said
    release(DEVICE)
    assert examine(CASES["fedavg"], DEVICE)["equals no graphs"]


@pytest.mark.slow
@pytest.mark.parametrize("is_evaluation", [False, True])
def test_a_request_that_lacks_memory_waits_until_the_replicas_are_gone(monkeypatch, is_evaluation):
    learner = open_learner(CASES["fedavg"], device=DEVICE)
    works = [Work(f"t{n % 4}", 0, 0, n, dict(learner.facts.init)) for n in range(14)]
    large = Evaluate(0, dict(learner.facts.init)) if is_evaluation else works[-1]
    expected, respond, new = learner.run(large), learner.respond, replicas.Replicas._new
    alive = weakref.WeakSet()

    def with_little_memory(request):
        if request is large and alive:
            raise torch.OutOfMemoryError("CUDA out of memory")
        return respond(request)

    monkeypatch.setattr(replicas.Replicas, "_new", lambda self: alive.add(it := new(self)) or it)
    monkeypatch.setattr(learner, "respond", with_little_memory)
    with closing(Overlapping(learner)) as executor:
        tickets = [*map(executor.submit, works[:-1])]
        tickets[0].wait(), tickets[1].wait()
        assert len(executor._paused) > 1
        assert executor.submit(large).wait().result == expected
        assert all(each.wait().result for each in tickets)
        assert executor.counts()["graph_errors"] == 1


@pytest.mark.slow
@pytest.mark.parametrize("task", [captured.SometimesNoisy(), captured.SetsAttribute()])
def test_a_number_that_augment_seldom_changes_is_not_frozen(task):
    of = captured.case(task)
    results, said = train_and_listen(of)
    assert results == train(of, DEVICE, replay_steps=False)[0]
    assert any("whose value has changed" in each for each in said)


@needs_cuda
def test_the_number_of_replicas_ignores_earlier_work_and_heeds_a_limit():
    def most():
        learner = open_learner(CASES["fedavg"], device=DEVICE)
        learner.run(Work("t0", 0, 0, 0, dict(learner.facts.init)))
        return learner.task.jobs_at_once()

    total = torch.cuda.mem_get_info(DEVICE)[1]
    torch.empty(total // 6, dtype=torch.uint8, device=DEVICE)
    assert most() == replicas.MOST
    release(DEVICE)
    limit = torch.cuda.memory_allocated(DEVICE) + replicas.SHARE * 4 * replicas.WORKSPACE_BYTES
    torch.cuda.set_per_process_memory_fraction(limit / total, DEVICE)
    try:
        assert most() < 4
    finally:
        torch.cuda.set_per_process_memory_fraction(1.0, DEVICE)


def with_graphs_that_stop(monkeypatch, after):
    """Let each graph do nothing after so many launches."""
    capture = replicas.Stream.capture

    def stopping(stream, step):
        launch, losses = capture(stream, step)
        launches = count()
        return lambda: next(launches) < after and launch(), losses

    monkeypatch.setattr(replicas.Stream, "capture", stopping)


@pytest.mark.slow
def test_a_graph_that_is_wrong_at_once_is_never_used(monkeypatch):
    usual = train(CASES["fedavg"], DEVICE)[0]
    with_graphs_that_stop(monkeypatch, after=0)
    assert train(CASES["fedavg"], DEVICE)[:2] == (usual, 0)


@pytest.mark.slow
def test_a_graph_that_goes_wrong_later_ends_the_run(monkeypatch):
    with_graphs_that_stop(monkeypatch, after=1)
    with pytest.raises(AssertionError, match=r"(?s)may be wrong.*`replay_steps: false`"):
        train(CASES["fedavg"], DEVICE)


@pytest.mark.slow
def test_jobs_that_are_cancelled_or_left_paused_give_their_replicas_back():
    learner = open_learner(CASES["default fit"], device=DEVICE)
    works = [Work(f"t{n % 4}", 0, 0, n, dict(learner.facts.init)) for n in range(14)]
    expected = [*map(learner.run, works)]
    with closing(Overlapping(learner)) as executor:
        tickets = [*map(executor.submit, works)]
        assert tickets[0].wait().result == expected[0]
        assert tickets[1].withdraw()
        assert tickets[13].wait().result == expected[13]
        assert tickets[2].wait().result == expected[2]
        assert executor._paused
    assert learner.task._replicas._count == 0
    assert learner.run(works[5]) == expected[5]


@pytest.mark.slow
def test_a_paused_job_sends_its_own_buffers_though_the_server_has_changed_a_copy():
    of = captured.case(captured.ServerShifts(), captured.DefaultFit)
    learner = open_learner(of, device=DEVICE)
    works = [Work(f"t{n}", 0, 0, n, dict(learner.facts.init)) for n in range(2)]
    expected = [*map(learner.run, works)]
    with closing(Overlapping(learner)) as executor:
        first, second = map(executor.submit, works)
        first.wait()
        assert executor._paused
        learner.task.module(learner.facts.init).shift += 1  # as on `server.model()`
        assert second.wait().result == expected[1]


@pytest.mark.slow
def test_a_method_may_train_on_samples_that_are_not_the_clients(monkeypatch):
    of = captured.case(method=captured.SharingSamples)
    usual = train(of, DEVICE)[0]
    monkeypatch.setattr(batches, "usable_bytes", lambda name: 0)
    assert usual == train(of, DEVICE)[0]


@pytest.mark.slow
def test_without_deterministic_kernels_jobs_do_not_count_as_overlapping():
    """Else `pool: auto` would start no processes for them."""
    learner = open_learner(CASES["fedavg"], device=DEVICE)
    learner.task._replicas.most = None  # as before the first job
    with learner.threads(), determinism(True, warn_only=True):
        learner.respond(Work("t0", 0, 0, 0, dict(learner.facts.init)))
    assert learner.task.jobs_at_once() == 1


def test_a_batch_in_pinned_memory_is_read_before_its_owner_can_write_to_it_again(monkeypatch):
    waits = []
    monkeypatch.setattr(torch.Tensor, "pin_memory", lambda self: self)
    monkeypatch.setattr(torch.Tensor, "to", lambda self, device, **how: waits.append(not how))
    for is_pinned in (False, True):
        monkeypatch.setattr(torch.Tensor, "is_pinned", lambda self, found=is_pinned: found)
        Device("cuda:0").move(torch.ones(3))
    assert waits == [False, True]


# ---- whole runs


def whole(optimizer, **changes):
    schedule = {"type": "cosine", "rounds": 8}
    method = {"lr": 0.01, "batch_size": 4, "optimizer": optimizer, "lr_schedule": schedule}
    sizes = {"clients": 20, "clients_per_round": 10, "stop": {"rounds": 8}}
    task = captured.Points(count=14 * 20)
    return flame.Condition(task=task, baseline="fedavg", method=method, **sizes, **changes)


class Killer(flame.Callback):
    def on_evaluation(self, round, metrics):
        if round == 4:
            os._exit(9)


def run_in_script(condition, runs, part):
    what, world = flame.Condition.model_validate_json(condition), flame.World(device=DEVICE)
    flame.run(what, world, runs=runs, resume=True, log=Killer() if part == "first" else None)


@needs_cuda
@pytest.mark.parametrize("optimizer", [captured.MOMENTUM, "AdamW"], ids=["momentum", "adamw"])
def test_whole_runs_have_the_same_bits(optimizer, tmp_path, monkeypatch):
    def run(runs=tmp_path, kind="sim", changes=(), **more):
        world = {"wait": False} if kind == "real" else {"level": "full"}
        asked = flame.World(kind=kind, device=DEVICE, **world)
        return flame.run(whole(optimizer, **dict(changes)), asked, runs=runs, **more)

    def models(run):
        assert run.verdict == "COMPLETED", run.reason
        return RunDir(run.path).telemetry.frame("agg_round")["model"].to_list()

    usual, real = run(), run(kind="real")
    assert models(run(changes={"replay_steps": False})) == models(usual)
    assert models(real) == models(usual)
    assert compare(real.path, usual.path).verdict == "EQUAL"

    code = f"import sys, {__name__} as it; it.run_in_script(*sys.argv[1:])"
    script = [sys.executable, "-c", code, whole(optimizer).model_dump_json(), tmp_path / "killed"]
    root = Path(__file__).parents[2]
    assert subprocess.call([*script, "first"], cwd=root, timeout=COMMAND_S) == 9
    [killed] = (tmp_path / "killed").glob("2*")
    assert subprocess.call([*script, "rest"], cwd=root, timeout=COMMAND_S) == 0
    assert [*killed.parent.glob("2*")] == [killed]
    assert RunDir(killed).telemetry.frame("agg_round")["model"].to_list() == models(usual)

    monkeypatch.setattr(replicas, "MOST", 1)
    assert models(run()) == models(usual)
