"""The usual set-ups of papers equal plain loops, and take the time of the work that they do."""

from collections import Counter

import numpy as np
import pytest
import torch
from torch.nn.functional import cross_entropy
from torch.nn.utils import parameters_to_vector

import flame
from flame.config import Condition
from flame.examples.tiers.hierarchy import Hierarchy
from flame.methods.steps.partial_work import PartialWork
from flame.policies.select import SelectView, WithReplacement
from flame.roles import global_model
from flame.store.rundir import RunDir
from parity.invariants.laws import check_run
from tests.methods.algorithm.small import PARTS, Small, X, Y, condition, weights
from tests.refusals import assert_refused

STEP_S = 0.01


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def descended(rows, steps, start=None, lr=0.1):
    """Return the weights after steps of gradient descent in plain torch."""
    model, rows = Small().model(), list(rows)
    if start is not None:
        torch.nn.utils.vector_to_parameters(start.clone(), model.parameters())
    for _ in range(steps):
        model.zero_grad()
        cross_entropy(model(X[rows]), Y[rows]).backward()
        torch.optim.SGD(model.parameters(), lr).step()
    return parameters_to_vector(model.parameters()).detach()


def assert_ends_at(run, expected):
    torch.testing.assert_close(weights(run), expected.double(), rtol=0, atol=1e-6)


def broken_laws(run):
    rulings = check_run(RunDir(run.path))
    return [each.law.name for each in rulings if each.holds is False or each.broke]


def assignments(run):
    """Return round, client, steps, seconds of work and number of draws of each assignment."""
    done = run.frame("trainer_round").select("id", "steps")
    rows = run.frame("dispatch").join(done, on="id").sort("id").iter_rows(named=True)
    return [
        (row["cycle"], int(row["trainer"][1:]), row["steps"], row["work_ns"] / 1e9, row["times"])
        for row in rows
    ]


@pytest.mark.slow
def test_full_batches_with_milestones_are_gradient_descent():
    schedule = {"type": "multistep", "milestones": [1, 3], "gamma": 0.5}
    chosen = condition({"type": "fedavg", "batch_size": "full", "lr_schedule": schedule}, 4)
    expected = None
    for lr in (0.1, 0.05, 0.05, 0.025):
        expected = descended(range(200), 1, expected, lr)
    run = flame.run(chosen)
    assert_ends_at(run, expected)
    as_from_yaml = Condition.strict(chosen.model_dump(mode="json"))
    assert RunDir(run.path).condition.method == as_from_yaml.method == chosen.method
    assert '"batch_size":"full"' in chosen.model_dump_json()


@pytest.mark.parametrize("size", [None, 0, -1, float("inf"), "all"])
def test_other_ways_to_write_a_full_batch_lead_to_full(size):
    assert_refused(lambda: condition({"type": "fedavg", "batch_size": size}), "`full`")


@pytest.mark.parametrize(
    ("schedule", "factors"),
    [
        ({"type": "inverse"}, [1, 1 / 2, 1 / 3, 1 / 4]),
        ({"type": "inverse", "every": 2, "power": 0.5}, [1, 1.5**-0.5, 2**-0.5, 2.5**-0.5]),
        ({"type": "multistep", "milestones": [3], "gamma": 0.1, "warmup": 1}, [0.5, 1, 1, 0.1]),
    ],
)
def test_the_rate_of_each_round(schedule, factors):
    method = flame.FedAvg(lr=1.0, lr_schedule=schedule)
    assert [method.at_version(version).lr for version in range(4)] == pytest.approx(factors)


def test_partial_work_has_the_stated_distribution():
    drawn = Counter(PartialWork(chance=0.6, least=2).draw(5, seed) for seed in range(10_000))
    expected = {2: 1500, 3: 1500, 4: 1500, 5: 5500}
    assert drawn == pytest.approx(expected, abs=150)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["fedavg", "algorithm"])
def test_drawn_epochs_are_trained_and_timed(kind):
    method = {"type": kind, "epochs": 6, "batch_size": "full", "partial_work": {"chance": 0.7}}
    run, theta = flame.run(condition(method, 4)), None
    made = assignments(run)
    for number in range(4):
        trained = [
            len(PARTS[client]) / 200 * descended(PARTS[client], steps, theta)
            for cycle, client, steps, *_ in made
            if cycle == number
        ]
        theta = sum(trained)
    assert_ends_at(run, theta)
    assert [each[3] for each in made] == pytest.approx([STEP_S * each[2] for each in made])
    assert len({steps for _, client, steps, *_ in made if client == 0}) > 1
    assert broken_laws(run) == []


@pytest.mark.slow
def test_arms_of_a_seed_get_the_same_whole_epochs():
    common = {"epochs": 5, "partial_work": {"least": 2}}
    one, other = (
        [each[:3] for each in assignments(flame.run(condition({"type": kind} | common)))]
        for kind in ("fedavg", "fednova")
    )
    assert one == other
    assert {steps / (len(PARTS[client]) / 10) for _, client, steps in one} == {2, 3, 4, 5}


@pytest.mark.slow
def test_each_edge_round_has_a_draw_of_its_own():
    method = Hierarchy(edges=1, edge_rounds=8, steps=9, partial_work={})
    made = assignments(flame.run(condition(method, 1)))
    assert len({steps for _, client, steps, *_ in made if client == 0}) > 2


@pytest.mark.slow
def test_drawn_steps_leave_the_time_of_other_work():
    """SCAFFOLD with `control: gradient` makes one more pass over the samples."""
    method = {"type": "scaffold", "control": "gradient", "steps": 9, "partial_work": {}}
    run = flame.run(condition(method, 2))
    drawn = [
        round(s / STEP_S) - len(PARTS[client]) // 10 for _, client, _, s, _ in assignments(run)
    ]
    assert len(set(drawn)) > 2
    assert 1 <= min(drawn) <= max(drawn) <= 9


@pytest.mark.slow
@pytest.mark.parametrize("by", ["uniform", "samples"])
def test_draws_with_replacement_are_independent(by):
    class Sized:
        def __init__(self, samples):
            self.samples = samples

    nodes, rule = {"t0": Sized(1), "t1": Sized(3)}, WithReplacement(by=by)
    views = (SelectView([*nodes], None, 1, turn, nodes, goal=2) for turn in range(4000))
    counts = Counter(rule.cohort(view).count("t1") for view in views)
    p = 0.5 if by == "uniform" else 0.75
    expected = {0: (1 - p) ** 2, 1: 2 * p * (1 - p), 2: p**2}
    assert {key: n / 4000 for key, n in counts.items()} == pytest.approx(expected, abs=0.025)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "by", "shares"),
    [
        ("fedavg", "samples", "uniform"),
        ("fedavg", "uniform", "samples"),
        ("algorithm", "uniform", "samples"),
    ],
)
def test_a_client_that_is_drawn_twice_counts_twice(kind, by, shares):
    method = {"type": kind, "steps": 2, "batch_size": "full", "shares": shares}
    run = flame.run(
        condition(method, 6, buffer_size=3, select={"type": "with_replacement", "by": by})
    )
    made, theta = assignments(run), None
    for number in range(6):
        drawn = [c for cycle, c, *_, times in made if cycle == number for _ in range(times or 1)]
        assert len(drawn) == 3
        sizes = np.array([len(PARTS[client]) if shares == "samples" else 1 for client in drawn])
        trained = torch.stack([descended(PARTS[client], 2, theta) for client in drawn])
        theta = torch.tensor(sizes / sizes.sum()).float() @ trained
    assert len(made) < 18
    assert_ends_at(run, theta)
    assert broken_laws(run) == []


@pytest.mark.slow
def test_the_check_finds_a_repeat_that_did_not_count(monkeypatch):
    monkeypatch.setattr(global_model, "as_drawn", list)
    chosen = condition("fedavg", 8, task="toy", select="with_replacement")
    assert broken_laws(flame.run(chosen)) == ["merge"]


class Sites(Small):
    """The same clients, each with a dataset of its own."""

    lazy: bool = False
    train = flame.Task.train
    clients = flame.Task.clients

    def client_train(self, client):
        x, y = X[list(PARTS[client])], Y[list(PARTS[client])]
        return torch.utils.data.StackDataset(x, y) if self.lazy else (x, y)


@pytest.mark.slow
@pytest.mark.parametrize("task", [Small(), Sites(), Sites(lazy=True)], ids=["one", "own", "lazy"])
def test_centralized_training_takes_all_samples_on_one_device(task):
    settings = {"task": task, "clients": 4, "concurrency": 4, "stop": {"rounds": 3}}
    run = flame.run(Condition(baseline="centralized", method={"batch_size": "full"}, **settings))
    assert_ends_at(run, descended(range(200), 3))
    assert broken_laws(run) == []
    run = flame.run(Condition(method="centralized", **settings))
    assert [each[2:4] for each in assignments(run)] == [(20, 20 * STEP_S)] * 3


class OneTestSet(Small):
    def client_test(self, client):
        return X[200:], Y[200:]


@pytest.mark.slow
def test_local_models_are_trained_alone_and_share_nothing():
    method = {"type": "local_only", "batch_size": "full", "steps": 10, "lr": 0.5}
    run, scores = flame.run(condition(method, 3, task=OneTestSet())), []
    for part in PARTS:
        model = Small().model()
        torch.nn.utils.vector_to_parameters(descended(part, 30, lr=0.5), model.parameters())
        scores.append((model(X[200:]).argmax(1) == Y[200:]).double().mean().item())
    assert run.curve()["held_out"][-1] == pytest.approx(np.mean(scores))
    assert run.frame("agg_round")["grad_norm"].to_list() == [0, 0, 0]
    assert broken_laws(run) == []


@pytest.mark.parametrize(
    ("method", "more", "words"),
    [
        ("centralized", {}, "`buffer_size: 1`"),
        ("centralized", {"buffer_size": 1, "select": "with_replacement"}, "`select: random`"),
        (
            "centralized",
            {"buffer_size": 1, "streaming": {"full_after_s": 1.0}},
            "`streaming: null`",
        ),
        ("local_only", {}, "`eval.held_out: 0.2`"),
        ("scaffold", {"select": "with_replacement"}, "counts an update twice"),
        ("fedavg", {"select": "with_replacement", "loop": "async"}, "`loop: sync`"),
        ("fedavg", {"select": {"type": "random", "replace": True}}, "with_replacement"),
        ({"type": "fedavg", "partial_work": {}}, {}, "more `epochs`"),
    ],
)
def test_what_cannot_work_is_refused(method, more, words):
    assert_refused(lambda: flame.run(condition(method, **more)), words)
