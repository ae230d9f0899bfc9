"""A script with its own classes. A release's archive has a copy of it, beside its runs.

All numbers are multiples of 1/256, so every sum and product is exact on any processor.
"""

import os
import signal
import sys
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import torch

import flame

X = np.ones((200, 1), "float32")  # so large that it is stored in `data/arrays`
SCHEDULES = {"halving": lambda round: 0.5**round}


@dataclass(frozen=True)
class Step:
    schedule: str

    def size(self, round):
        factor = float(Path("factor.txt").read_text()) * float(os.environ["STUDY_FACTOR"])
        return factor * SCHEDULES[self.schedule](round)


class Level(flame.Task):
    level: float = 4

    def model(self):
        model = torch.nn.Linear(1, 1, bias=False)
        torch.nn.init.zeros_(model.weight)
        return model

    def train(self):
        return X, self.level * X

    def test(self):
        return -X[:2], -self.level * X[:2]

    def loss(self, outputs, y):
        return (outputs - y).abs().mean()


class Halving(flame.Algorithm):
    def fit(self, client):
        client.state["round"] = client.state.get("round", torch.zeros(())) + 1
        size = Step("halving").size(int(client.state["round"]))
        for x, y in client.batches():
            client.step(size * client.loss(client.model(x), y))


class Interrupting(flame.Callback):
    def on_evaluation(self, round, metrics):
        if round == 2:
            signal.raise_signal(signal.SIGTERM)


def run(runs, seed=1, **options):
    condition = flame.Condition(
        task=Level(),
        method=Halving(lr=1, steps=1, batch_size=2),
        clients=2,
        select="all",
        seed=seed,
        stop={"rounds": 5},
    )
    return flame.run(condition, runs=runs, resume=True, **options)


if __name__ == "__main__":
    run(sys.argv[1], log=Interrupting() if sys.argv[1] == "interrupted" else None)
