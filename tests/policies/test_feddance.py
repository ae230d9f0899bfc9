"""FedDance: its utility by hand, and the accuracy that clients report for it."""

from collections.abc import Sequence
from dataclasses import dataclass
from math import exp

import numpy as np
import pytest

from flame.config import Condition
from flame.core.computations import Work
from flame.core.progress import Progress
from flame.errors import ConfigError
from flame.policies.select import FedDance, SelectView
from flame.policies.select.feddance import MIN_GAIN, FedDanceState, accuracy_gain, utility
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import vector
from tests.methods.parabolas import condition as parabolas

A = [0.50, 0.58, 0.6, 0.66, 0.70]


@dataclass
class History:
    """What is known of one client."""

    loss: float = 0.0
    accuracies: Sequence[float] = ()
    last: int = 0
    count: int = 0
    utility: float = 0.0
    duration: int = 1


def test_the_utility_equals_the_result_by_hand() -> None:
    """c = 10, I = 1.2, R = 9, J = 4."""
    gain = accuracy_gain(History(accuracies=A))
    assert gain == pytest.approx(0.05, abs=1e-15)
    assert utility(10, 1.2, gain, 9, 4) == pytest.approx(0.0386858, abs=5e-8)
    assert 1 - exp(-1) == pytest.approx(0.63212, abs=5e-6)


def test_a_client_that_gets_worse_has_the_smallest_gain_but_no_negative_utility() -> None:
    assert utility(10, 1.2, -0.3, 9, 4) == utility(10, 1.2, MIN_GAIN, 9, 4) > 0
    assert accuracy_gain(History(accuracies=[0.5])) is None
    assert accuracy_gain(History(accuracies=[0.5, 0.7])) == pytest.approx(0.2)


def choose(
    nodes: dict[str, History], want: int, away: Sequence[str] = (), cycle: int = 3, seed: int = 1
) -> list[str]:
    """Select at 30 s, after three cycles that began at 0, 10 and 20 s.

    away: clients that were absent in some of them.
    """
    view = SelectView(
        [*nodes],
        Progress(cycle=cycle),
        seed,
        cycle,
        nodes,
        stamp=30,
        stays=lambda node, start, end: start == 30 or node not in away,
    )
    return FedDance().choose(view, want, FedDanceState(2, (0, 10, 20)))[0]


def test_loss_progress_and_availability_count() -> None:
    nodes = {
        "a": History(1.0, [0.5, 0.6], 2, 2),
        "b": History(2.0, [0.5, 0.6], 2, 2),
        "c": History(1.0, [0.5, 0.9], 2, 2),
        "d": History(1.0, [0.5, 0.61], 2, 2),
    }
    assert choose(nodes, 2) == ["b", "c"]
    assert choose(nodes, 3) == ["b", "c", "d"]
    assert choose(nodes, 3, away=["d"]) == ["a", "b", "c"]


def test_new_clients_get_the_mean_utility_of_the_last_cohort() -> None:
    """I = 2 and A = 0.2. Earlier cohorts don't influence the mean."""
    nodes = {
        "last1": History(1.0, [0.5, 0.6], 2, 2),
        "last2": History(3.0, [0.5, 0.8], 2, 2),
        "more": History(2.1, [0.5, 0.7], 0, 2),
        "less": History(1.9, [0.5, 0.7], 0, 2),
        "new": History(),
    }
    assert choose(nodes, 3) == ["last2", "more", "new"]


def test_the_first_selection_is_random() -> None:
    nodes = {name: History() for name in "abcdef"}
    assert len({tuple(choose(nodes, 2, seed=seed)) for seed in range(30)}) > 8


# ---- the accuracy

PLAIN = {"clients": 2, "buffer_size": 1, "concurrency": 1, "stop": {"cycles": 1}}


def answer(select: str, method: dict[str, object]) -> tuple[Learner, object]:
    learner = open_learner(Condition.model_validate(PLAIN | {"select": select, "method": method}))
    return learner, learner.run(Work("t0", 0, 0, 5, dict(learner.facts.init)))


def test_the_accuracy_is_measured_during_training() -> None:
    """Two full-batch steps: at theta and after the first step, not of the trained model."""
    method = {"type": "local_sgd", "epochs": 2, "batch_size": 64, "lr": 0.5}
    learner, worked = answer("feddance", method)
    batch = learner.task.objective(learner.task.rows("t0"))
    theta = vector(learner.facts.init["theta"])
    after = theta - 0.5 * batch.gradient(theta)[1]
    expected = np.concatenate([batch.hits(theta), batch.hits(after)]).mean()
    assert worked.accuracy == expected
    assert 0.4 < expected < 1


def test_other_selectors_get_the_same_answer_without_it() -> None:
    method = {"type": "local_sgd", "epochs": 2}
    (_, with_it), (_, without) = answer("feddance", method), answer("all", method)
    assert without.accuracy is None
    assert with_it.sent == without.sent


@pytest.mark.parametrize("task", ["surrogate", "tests.methods.parabolas:Parabolas"])
def test_a_task_without_classes_is_refused(task: str) -> None:
    with pytest.raises(ConfigError, match="training accuracy"):
        open_learner(parabolas("local_sgd", task=task, select="feddance"))
