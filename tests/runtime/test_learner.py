"""A learner's answer depends only on the request, not on the thread that computes it."""

from concurrent.futures import ThreadPoolExecutor

import numpy as np
from torch import nn

import flame
from flame.core.computations import Evaluate, Work
from flame.runtime.compute.learner_setup import open_learner


class Wide(flame.Task):
    """A model so large that torch would divide a product among threads."""

    def model(self) -> nn.Module:
        return nn.Sequential(nn.Linear(64, 32), nn.ReLU(), nn.Linear(32, 10))

    def train(self) -> tuple[np.ndarray, np.ndarray]:
        return np.random.rand(300, 64).astype("float32"), np.arange(300) % 10

    test = train


def test_the_first_answer_of_a_thread_equals_later_ones() -> None:
    learner = open_learner(
        flame.Condition(
            task=Wide,
            method=flame.LocalSgd(),
            clients=2,
            buffer_size=1,
            concurrency=1,
            stop={"cycles": 1},
        )
    )
    theta = learner.facts.init["theta"]
    answers = []
    for _ in range(3):
        with ThreadPoolExecutor(1) as thread:
            worked = [
                thread.submit(learner.run, Work("t0", 0, 0, 7, {"theta": theta})).result()
                for _ in range(2)
            ]
            judged = thread.submit(learner.run, Evaluate(0, {"theta": theta})).result()
            answers += [(each.sent["delta"].digest, judged.loss) for each in worked]  # type: ignore[union-attr]
    assert len(set(answers)) == 1
