"""Methods with local training, compared with results by hand and with plain NumPy.

Variants with bugs that public code has had must give other results.
"""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from pydantic import ValidationError

from flame.core.computations import Work
from flame.core.progress import Progress
from flame.core.rng import derive
from flame.fleet.work_durations import profiles
from flame.methods import FedAsync, FedDyn, FedProx, LocalSgd, QFedAvg, Scaffold
from flame.methods.method import Server
from flame.policies.aggregate import Mean
from flame.policies.policy import Policy
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import norm, tensor, vector
from tests.methods.conditions import UNRELIABLE
from tests.methods.parabolas import condition, federation, model

OWN = "tests.methods.own_methods"
UNEVEN = {"epochs": 1, "batch_size": 2}
"""One step for the client with one sample, two for the one with three."""


def theta(
    commits: int,
    type: str,
    server_opt: Any = None,
    delays: tuple[float, ...] = (1.0,),
    **method: Any,
) -> float:
    """Return the parameter after some commits.

    Clients take two full-batch steps unless `method` says otherwise.
    """
    changes = {"server_opt": server_opt} if server_opt else {}
    return float(
        model(
            condition(
                {"type": type, "epochs": 2} | method, commits, delays={"values": delays}, **changes
            )
        )[0]
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("type", "method", "by_commits"),
    [
        ("local_sgd", {"epochs": 1}, {1: 0.625}),
        ("local_sgd", {}, {1: 1.1275, 2: 1.89701875, 300: 4.51 / 1.27}),
        ("local_sgd", {"shares": "uniform"}, {1: 0.815, 300: 1.63 / 0.55}),
        ("local_sgd", UNEVEN, {1: 1.105, 300: 221 / 59}),
        ("fedprox", {"mu": 1.0}, {1: 1.065}),
        ("scaffold", {}, {1: 0.815, 2: 1.4215, 300: 3.0}),
        ("scaffold", {"control": "gradient"}, {1: 0.815, 2: 1.423375, 300: 3.0}),
        ("fednova", UNEVEN, {1: 0.98875, 300: 3.53125}),
        ("fednova", {}, {1: 1.1275}),
        ("fednova", UNEVEN | {"mu": 1.0}, {1: 2989 / 3040}),  # tau = sum p_i K_i
        (
            "feddyn",
            {"epochs": 300, "alpha": 1.0},
            {1: 3 + 1 / 6, 2: 3 + 1 / 12, 3: 3 + 1 / 24},
        ),
        ("qfedavg", {"q": 0.0}, {1: 0.815}),
        ("qfedavg", {"q": 1.0}, {1: 3305 / 5371}),
        ("qfedavg", {"q": 5.0}, {1: 4831838227 / 25098715597}),
        ("diloco", {"lr": 0.1, "steps": 2, "optimizer": "SGD"}, {1: 1.08395, 2: 2.2335502875}),
        (f"{OWN}:FedCm", {"alpha": 0.5}, {1: 0.42875, 2: 1.002203125}),
    ],
)
def test_the_model_equals_the_result_by_hand(
    type: str, method: dict[str, Any], by_commits: dict[int, float]
) -> None:
    assert {commits: theta(commits, type, **method) for commits in by_commits} == pytest.approx(
        by_commits, rel=0, abs=1e-12
    )


@pytest.mark.parametrize(
    ("server_opt", "shares", "by_commits"),
    [
        (
            {"type": "momentum", "lr": 1.0},
            "samples",
            {1: 1.1275, 2: 2.91176875},
        ),  # FedAvgM (Hsu et al. 2019)
        (
            "nesterov",
            "uniform",
            {1: 1.08395, 2: 2.2335502875},
        ),  # the outer step of DiLoCo (Douillard et al. 2023)
    ],
)
def test_a_server_optimizer_uses_the_mean_difference_as_gradient(
    server_opt: Any, shares: str, by_commits: dict[int, float]
) -> None:
    found = {
        commits: theta(commits, "local_sgd", server_opt, shares=shares) for commits in by_commits
    }
    assert found == pytest.approx(by_commits, rel=0, abs=1e-12)


@pytest.mark.slow
@pytest.mark.parametrize(
    "method",
    [
        {"type": "fedprox", "mu": 0.0},
        {"type": "ditto", "mu": 0.1},
        {"type": "ditto", "mu": 2.0},
        {"type": "fedbn", "shares": "samples"},  # no layer is personal
    ],
)
def test_special_cases_equal_fedavg_bit_for_bit(method: dict[str, Any]) -> None:
    assert theta(5, **method) == theta(5, "local_sgd")


def test_fedsgd_is_gradient_descent_on_the_pooled_samples() -> None:
    """The minimum is at 25/7, and the curvature is 7/4."""
    found = [float(model(condition("fedsgd", commits))[0]) for commits in (1, 2)]
    assert found == pytest.approx([0.625, 25 / 7 * (1 - 0.825**2)], rel=0, abs=1e-12)


def test_fedasync_steps_from_the_present_model() -> None:
    """B started from 0 and arrives one commit late, when the model is at 1."""
    sent, server = {"weights": np.array([1.44])}, Server(np.ones(1), 2, Progress(), 1, Mean(), 2.0)
    late: Any = SimpleNamespace(rate=0.5**0.5, samples=3, sent=sent)
    step = FedAsync().merge([late], {}, server)[0]
    assert 1 - 0.6 * step == pytest.approx([1.18667619], rel=0, abs=1e-8)
    alone = {"buffer_size": 1, "loop": "async", "delays": {"values": (3.0, 4.0)}}
    found = model(condition({"type": "fedasync", "epochs": 2, "mu": 0.0}, 2, **alone))
    first = 0.6 * 0.19
    assert found == pytest.approx(first + 0.6 * 0.5**0.5 * (1.44 - first), rel=0, abs=1e-12)


def test_qfedavg_allows_a_client_with_zero_loss() -> None:
    """0 to the power q - 1 is undefined. The other client has F = 16 and w = 14.4 / 0.1."""
    task = {"type": "tests.methods.parabolas:Parabolas", "minimum": [0.0, 4.0]}
    found = model(condition({"type": "qfedavg", "epochs": 2, "q": 0.5}, task=task))
    assert found == pytest.approx([57.6 / 65.92], rel=0, abs=1e-5)


def test_the_order_of_arrival_does_not_matter() -> None:
    assert theta(1, "local_sgd", delays=(1.0, 9.0)) == pytest.approx(
        theta(1, "local_sgd", delays=(9.0, 1.0)), rel=0, abs=1e-12
    )


# ---- FedAvg in plain NumPy


class Unequal(Policy):
    """Client i gets i + 1 parts of the samples."""

    def deal(self, labels, clients, seed):
        parts = np.arange(1, clients + 1)
        return np.split(
            np.arange(len(labels)), (np.cumsum(parts)[:-1] * len(labels)) // parts.sum()
        )


@pytest.mark.slow
def test_local_sgd_equals_fedavg_in_plain_numpy() -> None:
    """Clients have unequal sizes, an incomplete last batch, and a new order in each epoch.

    Only the seeds of the orders come from flame.
    """
    method = {"type": "local_sgd", "lr": 0.3, "epochs": 3, "batch_size": 7}
    of = condition(
        method,
        12,
        task="toy",
        partition=f"{__name__}:Unequal",
        clients=4,
        buffer_size=4,
        concurrency=4,
    )
    task = open_learner(of).task
    data = {node: task.objective(task.rows(node)) for node in of.nodes}
    assert [len(each.y) for each in data.values()] == [25, 51, 77, 103]
    weight, bias = np.zeros((3, 20)), np.zeros(3)
    for version in range(12):
        trained = []
        for node, own in data.items():
            w, b, seed = weight.copy(), bias.copy(), derive(of.seed, "work", node, version, 0, 0)
            for epoch in range(3):
                order = np.random.Generator(
                    np.random.Philox(key=derive(seed, "epoch", epoch))
                ).permutation(len(own.y))
                for batch in np.split(order, range(7, len(order), 7)):
                    x, y = own.x[batch], own.y[batch]
                    odds = np.exp(x @ w.T + b)
                    error = (odds / odds.sum(axis=1, keepdims=True) - np.eye(3)[y]) / len(y)
                    w, b = w - 0.3 * error.T @ x, b - 0.3 * error.sum(axis=0)
            trained.append((w, b))
        weight, bias = (
            np.average(each, axis=0, weights=[25, 51, 77, 103])
            for each in zip(*trained, strict=True)
        )
    np.testing.assert_allclose(
        model(of), np.concatenate([weight.ravel(), bias]), rtol=0, atol=1e-12
    )


# ---- what clients and server remember


def largest_gap(commits: int, type: str, at_server: str, at_client: str, **changes: Any) -> float:
    """Return the largest error of the server's memory during a run.

    It should be the mean of what all clients remember after their last accepted answers.
    """
    gaps, given_up = [0.0], 0

    def look(version: int, state: Any) -> None:
        nonlocal given_up
        roster, clients = server.roster, state().clients
        given_up += any(row.owed for row in roster.open.values())
        if not server.cycle.accepted and version:
            kept = [
                clients[node]._memory.get(member.taken, {})
                for node, member in roster.members.items()
            ]
            total = sum(vector(each[at_client])[0] for each in kept if each)
            gaps.append(abs(server.model.memory[at_server][0] - total / 8))

    server, simulation = federation(
        condition({"type": type, "epochs": 2, "lr": 0.05}, commits, **UNRELIABLE | changes),
        keep=look,
    )
    simulation.run()
    assert min(server.rejects, given_up, len(gaps) - commits) > 0
    return max(gaps)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commits", "type", "names", "changes"),
    [
        (500, "scaffold", ("c", "c"), {}),
        (500, "feddyn", ("h", "g"), {}),
        (50, "feddyn", ("h", "g"), {"payload": {"wire_dtype": "bf16"}}),
        (50, "scaffold", ("c", "c"), {"payload": {"wire_dtype": "bf16"}}),
    ],
)
def test_the_servers_memory_is_the_mean_of_the_clients(
    commits: int, type: str, names: tuple[str, str], changes: Any
) -> None:
    assert largest_gap(commits, type, *names, **changes) < 1e-12


@pytest.mark.parametrize(
    ("commits", "changes", "c"),
    [
        (1, {"method": {"type": "scaffold", "epochs": 2, "control": "gradient"}}, -4.5),
        (1, {}, -4.075),
        (2, {}, -3.0325),  # the mean of (theta - x) / (K lr), without the c of before
        (1, {"buffer_size": 1, "delays": {"values": [99, 1]}}, -3.6),  # the second client alone
    ],
)
def test_c_is_the_mean_gradient_of_all_clients(commits: int, changes: Any, c: float) -> None:
    server, simulation = federation(
        condition(**{"method": {"type": "scaffold", "epochs": 2}, "commits": commits} | changes)
    )
    simulation.run()
    assert server.model.memory["c"] == pytest.approx([c], rel=0, abs=1e-12)


# ---- what a client computes


@pytest.mark.parametrize(("samples", "steps"), [(1, 1), (63, 1), (64, 1), (65, 2)])
def test_steps_are_counted_and_take_time(samples: int, steps: int) -> None:
    """The last batch of an epoch may be smaller. Its step takes as long as any other."""
    task = {"type": "tests.methods.parabolas:Parabolas", "samples": [samples]}
    of = condition({"type": "local_sgd", "batch_size": 64, "epochs": 3}, task=task)
    learner = open_learner(of)
    worked = learner.run(Work("t0", 0, 0, 1, dict(learner.facts.init)))
    assert (worked.steps, worked.samples, of.method.units(samples, 0.01)) == (
        3 * steps,
        samples,
        3 * steps,
    )


@pytest.mark.parametrize(
    ("method", "steps"),
    [
        ({"steps": 5}, 5),
        ({"seconds": 0.3}, 3),
        ({"seconds": 0.29}, 2),
        ({"seconds": 0.01}, 1),
        ({"epochs": 2, "seconds": 0.3}, 3),
        ({"epochs": 2, "seconds": 9, "steps": 5}, 4),
        ({"type": "ditto", "seconds": 0.5}, 4),
        ({"type": "fedrep", "head": ["bias"], "head_epochs": 2, "seconds": 0.7}, 6),
        ({"type": "diloco", "seconds": 0.3}, 3),
    ],
)
def test_the_smallest_limit_counts_and_sets_the_modelled_delay(
    method: dict[str, Any], steps: int
) -> None:
    """There are two steps in an epoch, of 0.1 s each."""
    method = {"type": "local_sgd", "batch_size": 32} | method
    of = condition(method, task="toy", delays={"values": [0.1]})
    learner = open_learner(of)
    worked = learner.run(Work("t0", 0, 0, 1, dict(learner.facts.init)))
    delay = profiles(of, learner.facts.samples)["t0"].delay_ns
    assert (worked.steps, delay) == (steps, steps * 100_000_000)


def test_work_without_a_limit_is_refused() -> None:
    with pytest.raises(ValidationError, match="`epochs`, `steps` or `seconds`"):
        condition({"type": "local_sgd", "epochs": None})


class Noisy(Scaffold):
    """Uses the random generator that the whole process shares."""

    def correct_gradient(self, gradient, x, given):
        return super().correct_gradient(gradient, x, given) + np.random.standard_normal(len(x))


def test_an_answer_depends_only_on_its_arguments() -> None:
    """It doesn't depend on earlier clients, nor on the state of global generators."""
    of = condition({"type": f"{__name__}:Noisy", "epochs": 2}, task="toy", clients=3)
    learner, c = open_learner(of), tensor(np.linspace(-1, 1, 63))
    works = [
        Work(node, 0, 0, seed, learner.facts.init | {"c": c}, {"c": c})
        for seed, node in enumerate(of.nodes)
    ]
    answers = [learner.run(work) for work in works]
    assert [learner.run(work) for work in reversed(works)] == answers[::-1]
    assert [open_learner(of).run(work) for work in works] == answers


# ---- variants with a fault: each misses a number that is right above


class CountsClients(LocalSgd):
    """Weighs clients equally instead of by samples (FedLab #305)."""

    def share(self, upload):
        return 1.0


class LiveTheta(FedProx):
    """Uses the current weights instead of the received ones, so its term is 0 (Flower #1654)."""

    def correct_gradient(self, gradient, x, given):
        return gradient


class NormNotSquared(FedProx):
    """Uses the gradient of mu/2 ||x - theta|| without the square (Flower #2210)."""

    def correct_gradient(self, gradient, x, given):
        return gradient + self.mu / 2 * np.sign(x - given.theta)


class NormOfQ(QFedAvg):
    """Uses the norm instead of its square (FedScale #13)."""

    def merge(self, uploads, memory, server):
        rooted = [replace(each, delta=each.delta / norm(each.delta) ** 0.5) for each in uploads]
        return super().merge(rooted, memory, server)


class OneLoss(QFedAvg):
    """Weighs all clients by one loss (Flower #804)."""

    def merge(self, uploads, memory, server):
        loss = np.mean([each.sent["loss"] for each in uploads], axis=0)
        alike = [replace(each, sent=each.sent | {"loss": loss}) for each in uploads]
        return super().merge(alike, memory, server)


class ThetaOnce(FedDyn):
    """Subtracts theta once, and not for each client (FedLab #319)."""

    def merge(self, uploads, memory, server):
        mean, kept = super().merge(uploads, memory, server)
        change = (kept["h"] - memory.get("h", 0.0)) / len(uploads)
        return mean, {"h": memory.get("h", 0.0) + change}


class StepsOfSamples(Scaffold):
    """Uses samples x epochs as the number of steps (FL4Health #64)."""

    def train(self, task, given):
        trained = super().train(task, given)
        return replace(trained, steps=len(trained.losses))


class OverTheSampled(Scaffold):
    """Divides by the clients of the commit, not by all clients (NIID-Bench #12)."""

    def merge(self, uploads, memory, server):
        return super().merge(uploads, memory, replace(server, clients=len(uploads)))


class SendsItsOwn(Scaffold):
    """Sends the new c_i instead of its change (Plato #382)."""

    def answer(self, task, given, trained, memory, change):
        return super().answer(task, given, trained, memory, change=memory["c"])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faulty", "method", "commits", "right"),
    [
        (CountsClients, {}, 1, 1.1275),
        (LiveTheta, {"mu": 1.0}, 1, 1.065),
        (NormNotSquared, {"mu": 1.0}, 1, 1.065),
        (StepsOfSamples, {}, 2, 1.4215),
        (NormOfQ, {}, 1, 3305 / 5371),
        (OneLoss, {}, 1, 3305 / 5371),
    ],
)
def test_a_variant_with_a_bug_gives_another_model(
    faulty: type, method: dict[str, Any], commits: int, right: float
) -> None:
    assert abs(theta(commits, f"{__name__}:{faulty.__name__}", **method) - right) > 0.01


@pytest.mark.slow
@pytest.mark.parametrize(
    ("faulty", "names"),
    [(OverTheSampled, ("c", "c")), (SendsItsOwn, ("c", "c")), (ThetaOnce, ("h", "g"))],
)
def test_a_variant_with_a_bug_has_a_wrong_server_memory(
    faulty: type, names: tuple[str, str]
) -> None:
    assert largest_gap(50, f"{__name__}:{faulty.__name__}", *names) > 1e-3
