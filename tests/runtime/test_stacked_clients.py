"""Work that is computed together gives what each client computes alone."""

from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
import pytest

import flame
from flame.core.computations import Work, Worked
from flame.launch.pair import compare
from flame.runtime.compute import executors
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.stacked_clients import Stacked, run_together, why_alone
from flame.runtime.replay.recorded_results import RecordedResults
from flame.store.rundir import RunDir
from flame.tasks.pytorch.objective import Batches
from flame.tasks.pytorch.stacked_sgd import StackedSgd
from flame.vectors import tensor, vector


class Picky(flame.LocalSgd):
    """Fails for client t2."""

    def work(self, task: Any, given: Any) -> Any:
        if given.client == "t2" and given.version:
            raise RuntimeError("no data today")
        return super().work(task, given)


def learner(method: Any, **task: Any) -> Learner:
    return open_learner(condition(method, **task))


def condition(method: Any, **task: Any) -> flame.Condition:
    return flame.Condition(
        task={"type": "tests.runtime.stackable:Mlp", **task},
        method=method,
        clients=8,
        buffer_size=4,
        concurrency=8,
        loop="async",
        stop={"rounds": 6},
    )


def works(of: Learner) -> list[Work]:
    return [
        Work(node, 1, 0, 7 * number, dict(of.facts.init))
        for number, node in enumerate(of.facts.samples)
    ]


LOCAL: list[Any] = [
    {"type": "local_sgd", "epochs": 2, "batch_size": 4},
    {"type": "local_sgd", "optimizer": {"type": "Adam"}, "steps": 3},
    {"type": "scaffold", "control": "gradient"},
    {"type": "ditto", "epochs": 2},
    {"type": "fedsgd"},
    {"type": "feddyn"},
]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "uneven"),
    [*product(LOCAL, (False, True)), ({"type": "backprop"}, False), ("forward_gradient", False)],
)
def test_together_equals_alone(method: Any, uneven: bool) -> None:
    of = learner(method, uneven=uneven)
    for one, two in zip(run_together(of, works(of)), map(of.run, works(of)), strict=True):
        assert isinstance(one, Worked)
        assert isinstance(two, Worked)
        assert vector(one.sent["delta"]) == pytest.approx(vector(two.sent["delta"]), abs=1e-6)
        assert (one.samples, one.steps, one.passes) == (two.samples, two.steps, two.passes)


@pytest.mark.parametrize(
    ("task", "together"), [({}, True), ({"dropout": 0.5}, False), ({"norm": True}, False)]
)
@pytest.mark.parametrize("tier", ["exact", "fidelity"])
def test_randomness_and_buffers_are_computed_alone(task: Any, together: bool, tier: str) -> None:
    fidelity = {"commit_order": "arrival", "pacing": "relative"}
    of = condition({"type": "local_sgd", "epochs": 2}, **task).model_copy(
        update=fidelity if tier == "fidelity" else {}
    )
    reason = why_alone(of, open_learner(of)) or ""
    assert ("without dropout" not in reason) == together
    assert tier == "exact" or "other bits" not in reason


def test_a_stack_takes_one_call(monkeypatch: pytest.MonkeyPatch) -> None:
    of = learner({"type": "local_sgd", "steps": 3, "optimizer": "Adam"})
    calls: list[int] = []
    inner = of.task.stack
    monkeypatch.setattr(of.task, "stack", lambda rows, **_: calls.append(len(rows)) or inner(rows))
    executor = Stacked(of)
    tickets = [executor.submit(work) for work in works(of)]
    assert [ticket.wait().error for ticket in reversed(tickets)] == [None] * 8
    assert calls == [8, 8, 8]
    assert executor.counts()["stacks"] == 1


@pytest.mark.parametrize("method", ["local_sgd", "scaffold"])
def test_plain_steps_on_unequal_batches_share_their_passes(method, monkeypatch) -> None:
    """The clients have 3 to 10 samples. Six take two steps or three, and two only one."""
    of, passes = learner({"type": method, "batch_size": 4}, uneven=True), []
    inner = StackedSgd._pass
    monkeypatch.setattr(
        StackedSgd, "_pass", lambda *given: passes.append(given[2]) or inner(*given)
    )
    run_together(of, works(of))
    assert [rows.shape for rows in passes] == [(6, 4), (6, 4), (2, 4), (2, 8)]


@pytest.mark.parametrize("task", [{"centred": True}, {"unlabelled": True}])
def test_batches_whose_samples_depend_on_each_other_are_not_padded(task) -> None:
    of = learner({"type": "local_sgd", "epochs": 2, "batch_size": 4}, uneven=True, **task)
    assert of.task.descents is None
    for one, two in zip(run_together(of, works(of)), map(of.run, works(of)), strict=True):
        assert vector(one.sent["delta"]) == pytest.approx(vector(two.sent["delta"]), abs=1e-6)


def test_a_failure_is_the_one_clients_alone() -> None:
    executor = Stacked(learner(f"{__name__}:Picky"))
    tickets = [executor.submit(work) for work in works(executor._learner)]
    errors = [ticket.wait().error for ticket in tickets]
    assert errors.pop(2).startswith("RuntimeError: no data today\n  in line ")
    assert errors == [None] * 7


@pytest.mark.slow
@pytest.mark.parametrize("norm", [False, True])
def test_a_simulation_gives_the_same_model(tmp_path: Path, norm: bool) -> None:
    of = condition({"type": "local_sgd", "epochs": 2, "batch_size": 4}, norm=norm)
    digests = [
        flame.run(of, flame.World(executor=executor), runs=tmp_path).frame("agg_round")["model"]
        for executor in (None, "stacked")
    ]
    assert digests[0].to_list() == digests[1].to_list()


def skew_stacks(monkeypatch: pytest.MonkeyPatch, share: float) -> None:
    """Let stacks give other gradients on every processor."""

    def gradient(self: Any, theta: Any, inner: Any = Batches.gradient) -> Any:
        losses, found = inner(self, theta)
        return losses, found * (1 + share)

    def of_descents(*given: Any, inner: Any = StackedSgd._pass) -> Any:
        losses, found = inner(*given)
        return losses, [each * (1 + share) for each in found]

    monkeypatch.setattr(Batches, "gradient", gradient)
    monkeypatch.setattr(StackedSgd, "_pass", of_descents)


def test_more_than_rounding_is_never_allowed(monkeypatch: pytest.MonkeyPatch) -> None:
    skew_stacks(monkeypatch, 0.01)
    of = condition("local_sgd")
    assert "more than rounding" in why_alone(of, open_learner(of), allow_rounding=True)


@pytest.mark.slow
@pytest.mark.real
def test_rounding_is_chosen_recorded_and_named(tmp_path: Path, monkeypatch: Any) -> None:
    skew_stacks(monkeypatch, 1e-5)
    of = condition("local_sgd")
    assert "--allow-rounding" in why_alone(of, open_learner(of))
    worlds = (
        flame.World(kind="real", wait=False, workers=1),
        flame.World(executor="stacked", allow_rounding=True),
    )
    report = compare(*(flame.run(of, each, runs=tmp_path).path for each in worlds))
    assert report.verdict == "ROUNDING", report.notes
    assert "against stacked" in report.gap.hosts


@pytest.mark.slow
def test_stacked_results_are_computed_again_in_a_stack(tmp_path: Path, monkeypatch: Any) -> None:
    skew_stacks(monkeypatch, 1e-5)
    of, world = condition("local_sgd"), flame.World(executor="stacked", allow_rounding=True)
    work = works(own := open_learner(of))[0]
    again = RecordedResults(RunDir(flame.run(of, world, runs=tmp_path).path), of).compute(work)
    assert again == run_together(own, [work])[0] != own.run(work)


JVP = {"type": "forward_gradient", "perturb": {"type": "mean_of", "probes": 3}}


@pytest.mark.slow
@pytest.mark.parametrize("task", ["toy", "tests.runtime.stackable:Mlp"])
@pytest.mark.parametrize("method", [JVP, "scaffold"], ids=["slopes", "gradients"])
def test_nothing_is_computed_alone(task: str, method: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    of = open_learner(flame.Condition(task=task, method=method, stop={"rounds": 1}))
    thetas = np.random.default_rng(0).normal(0, 0.1, (10, of.facts.layout.size))
    each = works(of)
    for work, theta in zip(each, thetas.astype(of.facts.layout.dtype), strict=True):
        work.given["theta"] = tensor(theta)
    alone: Any = [*map(of.run, each)]
    monkeypatch.setattr(of.task, "objective", None)
    together: Any = run_together(of, each)
    for one, two in zip(together, alone, strict=True):
        assert vector(one.sent["delta"]) == pytest.approx(vector(two.sent["delta"]), abs=1e-5)
    assert task != "toy" or together == alone


@pytest.mark.slow
@pytest.mark.parametrize(("short_s", "small", "done"), [(60, 9999, 8), (0, 9999, 1), (60, 9, 1)])
def test_only_short_work_on_small_models_is_done_ahead(
    short_s: float, small: int, done: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(executors, "SHORT_S", short_s)
    monkeypatch.setattr(executors, "ROW_BYTES", small)
    of = learner("local_sgd")
    tickets: Any = [*map(executors.Inline(of).submit, works(of))]
    tickets[3].wait()
    assert sum(each.finished is not None for each in tickets) == done
    assert [each.wait().result for each in tickets] == [*map(of.run, works(of))]


def test_work_is_done_ahead_in_the_order_in_which_it_is_due(monkeypatch) -> None:
    of = learner("local_sgd")
    monkeypatch.setattr(executors, "SHORT_S", 60)
    monkeypatch.setattr(executors, "ROW_BYTES", 3 * of.facts.init["theta"].nbytes)
    tickets: Any = [*map(executors.Inline(of).submit, works(of))]
    for due, ticket in enumerate(reversed(tickets)):
        ticket.due = due
    tickets[-1].wait()
    assert [each.finished is not None for each in tickets] == [False] * 5 + [True] * 3
