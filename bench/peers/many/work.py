"""The workloads of cross-device papers: many clients of uneven size, of which few are sampled.

Models and numbers of clients are those of the public benchmarks, and the data are random. A client
trains for one epoch of plain SGD.
"""

import json
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache, cached_property, partial
from itertools import pairwise
from pathlib import Path

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from flame import networks

LR = 0.01
PULL = 1.0
"""Ditto's weight of the distance to the shared model."""
DROPOUT = 1e-12
"""It costs as much as any other, but drops nothing, so that simulators with other masks agree."""
ITEMS = 20_000
FOLDER = "BENCH_FOLDER"
"""The variable that names the folder with the cohorts and the phones."""
Batch = tuple[Tensor, Tensor]


class Lstm(nn.Module):
    """Predicts the next token, as in Reddi et al., Adaptive Federated Optimization."""

    def __init__(self, tokens: int, width: int, hidden: int, layers: int, narrow: bool) -> None:
        super().__init__()
        self.embedding = nn.Embedding(tokens, width)
        self.lstm = nn.LSTM(width, hidden, layers, batch_first=True)
        widths = (hidden, width, tokens) if narrow else (hidden, tokens)
        self.head = nn.Sequential(*(nn.Linear(*pair) for pair in pairwise(widths)))

    def forward(self, x: Tensor) -> Tensor:
        return self.head(self.lstm(self.embedding(x))[0])


class Recommender(nn.Module):
    """Rates a few items. Nearly all its weights are a table, of which a step changes few rows."""

    def __init__(self) -> None:
        super().__init__()
        self.table = nn.Embedding(ITEMS, 64, sparse=True)
        self.head = perceptron(64, 32, 2)

    def forward(self, x: Tensor) -> Tensor:
        return self.head(self.table(x).mean(1))


def perceptron(*widths: int) -> nn.Module:
    layers = [each for pair in pairwise(widths) for each in (nn.ReLU(), nn.Linear(*pair))]
    return nn.Sequential(*layers[1:])


def femnist_cnn() -> nn.Module:
    return networks.femnist_cnn(1, 28, 28, 62, DROPOUT)


def points(width: int, count: int) -> Batch:
    return torch.rand(count, width), torch.randint(10, (count,))


def pictures(count: int) -> Batch:
    noise = np.random.default_rng(0).bytes(count * 784)
    pixels = torch.frombuffer(bytearray(noise), dtype=torch.uint8).view(count, 1, 28, 28)
    return pixels, torch.randint(62, (count,))


def texts(tokens: int, length: int, count: int) -> Batch:
    return torch.randint(tokens, (count, length)), torch.randint(tokens, (count, length))


def baskets(count: int) -> Batch:
    return torch.randint(ITEMS, (count, 6)), torch.randint(2, (count,))


@dataclass(frozen=True, eq=False)
class Population:
    """A model, its clients, and the algorithm.

    median, sigma: of the lognormal sizes of the clients.
    cohort: updates in a round. at_work: clients that train at once, if the work is asynchronous.
    rounds: how many make a turn.
    """

    build: Callable[[], nn.Module]
    draw: Callable[[int], Batch]
    clients: int
    median: int
    sigma: float
    cohort: int
    batch: int
    baseline: str = "fedavg"
    at_work: int = 0
    rounds: int = 1

    def model(self) -> nn.Module:
        """Return the model, always with the same weights."""
        torch.manual_seed(0)
        return self.build().train()

    @cached_property
    def sizes(self) -> NDArray[np.int64]:
        drawn = np.random.default_rng(0).lognormal(np.log(self.median), self.sigma, self.clients)
        return drawn.round().clip(2).astype(np.int64)

    @cached_property
    def data(self) -> Batch:
        """The samples of one client after another.

        A client has copies of one sample, so that simulators that shuffle differently still agree.
        """
        torch.manual_seed(1)
        x, y = self.draw(self.clients)
        sizes = torch.from_numpy(self.sizes)
        return x.repeat_interleave(sizes, 0), y.repeat_interleave(sizes, 0)

    @cached_property
    def _ends(self) -> list[int]:
        return self.sizes.cumsum().tolist()

    def rows(self, client: int) -> Batch:
        own = slice(self._ends[client] - self.sizes[client], self._ends[client])
        return self.data[0][own], self.data[1][own]

    def train(
        self,
        model: nn.Module,
        client: int,
        correct: Callable[[Sequence[Tensor]], None] | None = None,
    ) -> int:
        """Train for an epoch, and return its steps. correct: changes the gradients in place."""
        (x, y), parameters = self.rows(client), [*model.parameters()]
        batches = torch.randperm(len(x)).split(self.batch)
        for rows in batches:
            gradients = torch.autograd.grad(loss(model, x[rows], y[rows]), parameters)
            with torch.no_grad():
                if correct:
                    correct(gradients)
                torch._foreach_add_(parameters, gradients, alpha=-LR)
        return len(batches)


LOGISTIC = Population(partial(perceptron, 784, 10), partial(points, 784), 3400, 25, 0.5, 1000, 10)
MLP = replace(LOGISTIC, build=partial(perceptron, 784, 200, 200, 10))
POPULATIONS = {
    "logistic": LOGISTIC,
    "mlp": MLP,
    "2nn": replace(MLP, clients=100, median=600, sigma=0, cohort=10, rounds=2),
    "scaffold": replace(MLP, cohort=100, baseline="scaffold", rounds=2),
    "ditto": replace(MLP, cohort=100, baseline="ditto", rounds=2),
    "fedbuff": Population(
        partial(perceptron, 60, 32, 10),
        partial(points, 60),
        *(100_000, 12, 0.5, 10, 10),
        baseline="fedbuff",
        at_work=1000,
        rounds=100,
    ),
    "femnist": Population(femnist_cnn, pictures, 3400, 185, 0.35, 10, 20),
    "shakespeare": Population(
        partial(Lstm, 90, 8, 256, 2, False), partial(texts, 90, 80), 715, 20, 0.5, 10, 4
    ),
    "stackoverflow": Population(
        partial(Lstm, 10_004, 96, 670, 1, True), partial(texts, 10_004, 20), 342_477, 8, 0.3, 10, 16
    ),
    "recommender": Population(Recommender, baskets, 1000, 128, 0.3, 10, 32, rounds=10),
}


def loss(model: nn.Module, x: Tensor, y: Tensor) -> Tensor:
    """Return the loss of a batch. Pictures are channels-last, as in flame, which is faster."""
    if x.dim() == 4:
        x = torch.empty(x.shape, memory_format=torch.channels_last).copy_(x).div_(255)
    return nn.functional.cross_entropy(model(x).flatten(0, -2), y.flatten())


def shared_file(name: str) -> Path:
    return Path(os.environ[FOLDER], name)


def cohorts() -> list[list[int]]:
    """Return the clients that flame selects in each round, so that all do the same work."""
    return json.loads(shared_file("cohorts.json").read_text())


@cache
def held_by_actor(name: str) -> tuple[Population, nn.Module, list[list[int]]]:
    """Return what a process keeps between the messages of Flower."""
    return POPULATIONS[name], POPULATIONS[name].model(), cohorts()
