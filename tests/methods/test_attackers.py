"""Clients that attack the model, or send absurd numbers.

The attackers reverse the sign of their updates and send them 20 times as long.
"""

from dataclasses import replace
from functools import cache
from math import inf, nan
from typing import Any

import numpy as np
import pytest

from flame.core.computations import Request, Work
from flame.methods import LocalSgd
from flame.vectors import tensor, vector
from tests.methods.parabolas import condition, federation

pytestmark = pytest.mark.slow


class Attacked(LocalSgd):
    """Local SGD in which the first `attackers` clients attack."""

    attackers: int = 2

    def work(self, task, given):
        trained = self.train(task, given)
        forged = int(given.client[1:]) < self.attackers
        return self.answer(
            task,
            given,
            replace(trained, sent={"delta": trained.sent["delta"] * (-20 if forged else 1)}),
        )


@cache
def accuracy(rule: str, attackers: int = 2) -> float:
    """Return the accuracy of the toy model after 30 rounds with all clients."""
    of = condition(
        {"type": f"{__name__}:Attacked", "attackers": attackers, "epochs": 2},
        30,
        task={"type": "toy", "samples": 256},
        clients=10,
        buffer_size=10,
        concurrency=10,
        aggregate=RULES[rule],
    )
    server, simulation = federation(of)
    simulation.run()
    return simulation._executor._learner.task.evaluate(server.model.weights).score


RULES: dict[str, Any] = {
    "mean": "mean",
    "krum": {"type": "krum", "attackers": 2},
    "multi_krum": {"type": "multi_krum", "attackers": 2},
    "trimmed_mean": {"type": "trimmed_mean", "trim": 0.2},
    "median": "median",
    "geometric_median": "geometric_median",
}


@pytest.mark.parametrize("rule", [rule for rule in RULES if rule != "mean"])
def test_a_robust_rule_withstands_the_attack(rule: str) -> None:
    assert accuracy(rule) > accuracy("mean", 0) - 0.03


def test_the_mean_does_not_withstand_the_attack() -> None:
    assert accuracy("mean") < accuracy("mean", 0) - 0.3


LIES: dict[str, Any] = {
    "no samples": {"samples": 0},
    "all samples": {"samples": 2**63 - 1},
    "endless utility": {"utility": inf},
    "greatest utility": {"utility": 1.7e308},
    "no utility": {"utility": nan},
    "no loss": {"loss": nan, "accuracy": nan},
    "least loss": {"loss": -1.7e308, "accuracy": -inf},
    "zeros": {"sent": 0.0},
    "no numbers": {"sent": nan},
    "no numbers beside the update": {"sent": nan, "but": "delta"},
}
METHODS: list[dict[str, Any]] = [
    {"method": "local_sgd", "select": "oort"},
    {"method": "fednova"},
    {"method": "scaffold"},
    {"method": "local_sgd", "aggregate": "geometric_median"},
    {"method": "local_sgd", "rate": "felix", "loop": "async"},
    {"method": "local_sgd", "rate": "grad_aware", "payload": {"up": "int8"}},
]


def lying(honest: Any, lie: dict[str, Any]) -> Any:
    """Return `Learner.run` with other numbers in the answers of `t0`.

    sent: what fills its arrays, but one.
    """

    def run(request: Request) -> Any:
        worked = honest(request)
        if not isinstance(request, Work) or request.node != "t0":
            return worked
        if "sent" not in lie:
            return replace(worked, **lie)
        arrays = {name: vector(each) for name, each in worked.sent.items()}
        kept = {name: each for name, each in worked.sent.items() if name == lie.get("but")}
        filled = {
            name: tensor(np.full_like(each, lie["sent"] if each.dtype.kind == "f" else 0))
            for name, each in arrays.items()
        }
        return replace(worked, sent=filled | kept)

    return run


@pytest.mark.parametrize("lie", LIES)
@pytest.mark.parametrize("goal", [1, 2])
@pytest.mark.filterwarnings("ignore:invalid value:RuntimeWarning")  # FedNova divides 0 by 0
def test_no_number_of_one_client_ends_a_run(lie: str, goal: int) -> None:
    """Where each cycle has a single update, that of the liar is all there is."""
    for each in METHODS:
        of = condition(commits=6, task="toy", clients=4, buffer_size=goal, concurrency=3, **each)
        server, simulation = federation(of)
        learner = simulation._executor._learner
        learner.run = lying(learner.run, LIES[lie])
        outcome = simulation.run()
        assert (outcome.verdict, server.cycle.progress.model_version) == ("COMPLETED", 6), each
