"""Selectors that ask clients for their loss first.

Nothing is dispatched until the answers are there.
"""

from collections import Counter
from dataclasses import dataclass
from typing import Any

import numpy as np
import pytest

from flame.config import Condition
from flame.core.computations import Ask, Asked, ClientLoss
from flame.core.effects import Compute
from flame.core.events import ComputeDone
from flame.core.progress import Progress
from flame.core.time import SECOND
from flame.policies.select import Oracle, PowerOfChoice, SelectView
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import tensor
from tests.methods.parabolas import condition as parabolas
from tests.stage import Stage


@dataclass
class History:
    """What is known of one client. now: its true utility."""

    loss: float = 0.0
    now: float = 0.0
    samples: int = 1
    count: int = 1
    utility: float = 0.0


def view(nodes: dict[str, History], asked: Any = (), seed: int = 1) -> SelectView:
    """Return the view of a selector.

    asked: clients whose loss and utility are known.
    """
    answers = {node: ClientLoss(node, nodes[node].loss, nodes[node].now) for node in asked}
    return SelectView([*nodes], Progress(), seed, 0, nodes, answers=answers)


LOSSES = {"A": History(0.9), "B": History(0.2), "C": History(1.4), "D": History(0.7)}


def test_the_candidates_with_the_greatest_losses_train() -> None:
    assert PowerOfChoice().choose(view(LOSSES, "ABD"), 2, None)[0] == ["A", "D"]
    assert PowerOfChoice(candidates=4).choose(view(LOSSES, "ABCD"), 2, None)[0] == ["A", "C"]


def test_candidates_are_drawn_by_their_samples_without_replacement() -> None:
    nodes = {"A": History(samples=1), "B": History(samples=1), "C": History(samples=2)}
    drawn = [PowerOfChoice().question(view(nodes, seed=seed), 1).nodes for seed in range(4000)]
    assert {len(set(nodes)) for nodes in drawn} == {2}
    first = Counter(nodes[0] for nodes in drawn)
    assert first["C"] / 4000 == pytest.approx(0.5, abs=0.03)
    assert len(PowerOfChoice(candidates=1).question(view(nodes), 2).nodes) == 2


def test_reported_losses_are_infinite_before_the_first_report() -> None:
    policy = PowerOfChoice(variant="rpow", candidates=5)
    assert not policy.asks
    nodes = LOSSES | {"E": History(count=0)}
    assert policy.choose(view(nodes), 3, None)[0] == ["A", "C", "E"]


def test_the_oracle_uses_the_true_utilities() -> None:
    nodes = {
        "one": History(loss=2, now=6, utility=5),
        "two": History(loss=3, now=2, utility=9),
        "three": History(loss=1, now=8, utility=7),
    }
    assert Oracle().question(view(nodes), 2).nodes == [*nodes]
    assert Oracle().choose(view(nodes, nodes), 2, None)[0] == ["one", "three"]


def test_ties_are_broken_at_random() -> None:
    nodes = {name: History(1.0) for name in "ABCD"}
    seen = {tuple(Oracle().choose(view(nodes, nodes, seed), 2, None)[0]) for seed in range(50)}
    assert len(seen) == 6


# ---- in the server

POWER = {
    "task": "toy",
    "select": {"type": "power_of_choice", "candidates": 3},
    "method": {"type": "local_sgd", "batch_size": 4},
    "clients": 3,
    "buffer_size": 2,
    "concurrency": 2,
    "delays": {"values": [1, 2, 3]},
    "eval": {"every": 0},
    "stop": {"cycles": 9},
}


def asked(effects: list[Any]) -> Compute:
    (found,) = [each for each in effects if isinstance(each, Compute)]
    assert isinstance(found.request, Ask)
    return found


def say(question: Compute, **losses: float) -> ComputeDone:
    told = [ClientLoss(node, loss, loss) for node, loss in losses.items()]
    return ComputeDone(question.job, Asked(told))


def test_nothing_is_dispatched_until_the_slowest_device_has_answered() -> None:
    """8 samples are two batches, which take 6 s on t2."""
    stage = Stage(Condition.model_validate(POWER))
    heard = stage.start()
    question = asked(heard.effects)
    assert heard.assigns == {}
    assert question.not_before == 6 * SECOND
    assert sorted(question.request.nodes) == ["t0", "t1", "t2"]
    heard = stage.step(say(question, t0=0.3, t1=0.9, t2=0.5), 6)
    assert {node: each.stamp for node, each in heard.assigns.items()} == {
        "t1": 6 * SECOND,
        "t2": 6 * SECOND,
    }


def test_asking_takes_no_time_with_the_oracle() -> None:
    stage = Stage(Condition.model_validate(POWER | {"select": "oracle"}))
    question = asked(stage.start().effects)
    assert question.not_before == 0
    assert [*stage.step(say(question, t0=0.3, t1=0.9, t2=0.5)).assigns] == ["t1", "t2"]


def test_free_slots_wait_for_the_answers() -> None:
    """In an asynchronous run with K = 1, an update that is released meanwhile fills no slot."""
    shape = {"loop": "async", "buffer_size": 1, "network": {"seconds": 5}, "stop": {"cycles": 99}}
    stage = Stage(Condition.model_validate(POWER | shape), init=[0.0] * 2)
    question = asked(stage.start().effects)
    stage.step(say(question, t0=2, t1=1, t2=0), question.not_before / SECOND)
    first, second = sorted(stage.sent, key=lambda number: stage.sent[number][1].due)
    question = asked(stage.answer(first).effects)
    heard = stage.answer(second)
    assert stage.now < question.not_before
    assert (heard.assigns, heard.of(Compute)) == ({}, [])
    heard = stage.step(say(question, t0=0, t1=1, t2=2), question.not_before / SECOND)
    assert [*heard.assigns] == ["t1", "t2"]


def test_if_all_asked_clients_leave_others_are_asked() -> None:
    shape = {"select": "power_of_choice", "buffer_size": 1, "concurrency": 1}
    gone = Stage(Condition.model_validate(POWER | shape))
    question = asked(gone.start().effects)
    missing = next(node for node in ("t0", "t1", "t2") if node not in question.request.nodes)
    for node in question.request.nodes:
        gone.machine.roster.leave(node)
    heard = gone.step(say(question, **dict.fromkeys(question.request.nodes, 1.0)), 6)
    assert heard.assigns == {}
    assert asked(heard.effects).request.nodes == [missing]


# ---- the answer


def test_losses_and_utilities_are_computed_at_theta() -> None:
    """Curvatures 1 and 2, minima 1 and 4, samples 1 and 3: the losses at 0 are 0.5 and 16."""
    learner = open_learner(parabolas("local_sgd"))
    answer = learner.run(Ask(["t0", "t1"], {"theta": tensor(np.zeros(1))}, 1))
    assert answer == Asked([ClientLoss("t0", 0.5, 0.5), ClientLoss("t1", 16.0, 48.0)])


def test_the_seed_selects_the_samples() -> None:
    learner = open_learner(Condition.model_validate(POWER))
    given = dict(learner.facts.init) | {"theta": tensor(np.linspace(-1, 1, 63))}

    def loss(seed: int, rows: int | None) -> float:
        return learner.run(Ask(["t0"], given, seed, rows)).losses[0].loss

    assert loss(1, 5) == loss(1, 5)
    assert len({loss(seed, 5) for seed in range(9)}) == 9
    assert loss(1, 64) == loss(2, None)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"task": "surrogate"}, "surrogate` has none"),
        ({"method": "fedrep"}, "never trained by `method: fedrep`"),
    ],
)
def test_selectors_that_ask_are_refused_for_unsuitable_tasks(changes: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        Condition.model_validate(POWER | {"select": "oracle"} | changes)
    Condition.model_validate(POWER | {"select": "oort"} | changes)
