"""Samples that clients hold out, and the personal models that are scored on them."""

from dataclasses import replace
from typing import Any

import numpy as np
import polars as pl
import pytest

import flame
from flame.analysis.personal_model_scores import over_clients
from flame.config import Condition
from flame.core.computations import Evaluate, Work, Worked
from flame.errors import ConfigError
from flame.launch.results.export_command import open_trained
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.task import NONE, TaskWarning
from flame.vectors import vector
from tests.methods.parabolas import condition
from tests.refusals import assert_refused


def toy(method: Any = "local_sgd", **changes: Any) -> Condition:
    plain = {"task": "toy", "eval": {"held_out": 0.25}}
    return condition(method, **plain | changes)


def test_held_out_samples_are_not_used_for_training() -> None:
    """The weight of a client counts only the samples that are left."""
    whole, split = (open_learner(toy(eval={"held_out": share})) for share in (0, 0.25))
    for client in split.facts.samples:
        rows, aside = split.task.rows(client), split.task.held_out(client)
        assert len(aside) == round(len(whole.task.rows(client)) / 4) > 0
        assert sorted([*rows, *aside]) == sorted(whole.task.rows(client))
        assert split.facts.samples[client] == len(rows)
        assert not len(whole.task.held_out(client))
    again = open_learner(toy()).task
    other = open_learner(toy(seed=2)).task
    assert again.held_out("t0").tolist() == split.task.held_out("t0").tolist()
    assert other.held_out("t0").tolist() != split.task.held_out("t0").tolist()


def test_a_client_with_one_sample_trains_on_it() -> None:
    learner = open_learner(toy(task={"type": "toy", "samples": 1}, eval={"held_out": 0.9}))
    assert learner.facts.samples == {"t0": 1, "t1": 1}
    answer: Any = learner.run(Work("t1", 0, 0, 1, dict(learner.facts.init)))
    assert (answer.held_out, answer.scored) == (None, None)


@pytest.mark.parametrize("method", ["local_sgd", "scaffold", "ditto", "fedrep"])
def test_the_clients_own_model_is_scored(method: str) -> None:
    """With FedRep, that is its own head on the received layers.

    The layers that it has trained don't count.
    """
    of = toy({"type": method} | ({"head": "bias"} if method == "fedrep" else {}))
    learner = open_learner(of)
    theta = vector(learner.facts.init["theta"])
    answer = learner.run(Work("t0", 0, 0, 1, dict(learner.facts.init)))
    assert isinstance(answer, Worked)
    if method == "ditto":
        theta = vector(answer.kept["v"])
    if method == "fedrep":
        own = vector(answer.kept["personal"])
        theta = np.concatenate([theta[: -len(own)], own])
    hits = learner.task.objective(learner.task.held_out("t0")).hits(theta)
    assert answer.held_out == hits.mean()
    assert answer.scored == ("personal" if method in ("ditto", "fedrep") else "shared")


@pytest.mark.slow
@pytest.mark.parametrize("method", ["local_sgd", "ditto", "fedbn"])
def test_a_model_is_scored_with_its_own_buffers(method: str) -> None:
    """Clients of FedBN and Ditto have their own statistics. What is sent doesn't change."""
    task = {"task": "tests.methods.networks:Normed"}
    learner = open_learner(condition({"type": method, "epochs": 9}, eval={"held_out": 0.5}, **task))
    first = dict(learner.facts.init)
    answer: Any = learner.run(Work("t1", 0, 0, 1, first))
    own = {name: vector(each) for name, each in (first | answer.kept).items()}
    theta = own.get("v", own["theta"].copy())
    if method == "fedbn":
        theta[:8] = own["personal"]
        theta[8:] -= vector(answer.sent["delta"])
    learner.task.set_buffers(own["buffers"])
    hits = learner.task.objective(learner.task.held_out("t1")).hits(theta)
    assert answer.held_out == hits.mean()
    vars(learner.task)["held_out"] = lambda client: NONE
    assert learner.run(Work("t1", 0, 0, 1, first)) == replace(answer, held_out=None, scored=None)


def test_tasks_without_a_score_are_refused() -> None:
    for task in ("surrogate", "tests.methods.parabolas:Parabolas"):
        of = condition("fedsgd", task=task, eval={"held_out": 0.5})
        assert_refused(lambda of=of: open_learner(of), "eval.held_out", task)


def test_each_client_counts_once_with_its_last_score() -> None:
    scores = pl.DataFrame(
        [(5, "a", 0.0), (20, "a", 1.0), (10, "b", 0.5), (30, "c", 0.0)],
        ["at", "trainer", "held_out"],
        orient="row",
    )
    table = over_clients(scores, pl.Series([20, 4, 10, 40]))
    assert table["held_out"].to_list() == [0.75, None, 0.25, 0.5]
    assert table["held_out_low"].to_list() == pytest.approx([0.55, None, 0.05, 0.1])
    assert table["held_out_high"].to_list() == pytest.approx([0.95, None, 0.45, 0.9])


@pytest.mark.slow
def test_a_shared_model_is_scored_on_all_clients_also_those_that_never_train(tmp_path) -> None:
    of = toy(clients=8, buffer_size=2, concurrency=2, stop={"rounds": 2})
    run = flame.run(of, flame.World(level="summary"), runs=tmp_path)
    learner, weights = open_trained(run.path)
    task, theta = learner.task, vector(weights["theta"])
    scores = [task.objective(task.held_out(node)).hits(theta).mean() for node in of.nodes]
    last = run.curve().row(-1, named=True)
    assert run.held_out() == last["held_out"] == pytest.approx(np.mean(scores))
    wanted = np.quantile(scores, [0.1, 0.9])
    assert (last["held_out_low"], last["held_out_high"]) == pytest.approx(wanted)


@pytest.mark.slow
def test_personal_models_are_scored_after_assignments_and_others_on_request(tmp_path) -> None:
    asking = toy(stop={"rounds": 1}, eval={"held_out": 0.5, "held_out_after": "assignment"})
    for of in (asking, toy("ditto", stop={"rounds": 1})):
        run = flame.run(of, runs=tmp_path)
        assert run.held_out() == pytest.approx(run.frame("trainer_round")["held_out"].mean())
        assert "held_out" not in run.frame("agg_eval")["metrics"][-1]


def test_test_sets_on_another_host_are_left_to_their_clients() -> None:
    def elsewhere(client: str) -> None:
        raise ConfigError("no such file", "") from FileNotFoundError()

    learner = open_learner(toy())
    vars(learner.task)["held_out"] = elsewhere
    with pytest.warns(TaskWarning, match="held_out_after: assignment"):
        evaluated: Any = learner.run(Evaluate(0, dict(learner.facts.init)))
    assert "held_out" not in evaluated.metrics
