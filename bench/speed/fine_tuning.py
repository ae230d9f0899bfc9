"""Times one evaluation with `fine_tune` against a plain torch loop that does the same.

    python -m bench.speed.fine_tuning [--clients 20 1000] [--turns 5]

Each client trains on 48 samples for an epoch, and tests on 16. Both sides take turns. It prints the
median CPU seconds for each model and number of clients, and their ratio.
"""

import argparse
from collections.abc import Callable
from statistics import median
from time import process_time

import torch
from torch import nn

import flame
from flame.core.computations import Evaluate
from flame.runtime.compute.learner_setup import open_learner

TRAINED, TESTED, BATCH = 48, 16, 10
MODELS = {
    "mlp": lambda: nn.Sequential(nn.Flatten(), nn.Linear(256, 64), nn.ReLU(), nn.Linear(64, 10)),
    "cnn": lambda: nn.Sequential(
        nn.Conv2d(1, 8, 3), nn.BatchNorm2d(8), nn.ReLU(), nn.Flatten(), nn.Linear(1568, 10)
    ),
}


def samples(count: int, seed: int) -> tuple[torch.Tensor, torch.Tensor]:
    draw = torch.Generator().manual_seed(seed)
    return torch.randn(count, 1, 16, 16, generator=draw), torch.randint(
        10, (count,), generator=draw
    )


class Noise(flame.Task):
    network: str
    size: int

    def model(self) -> nn.Module:
        return MODELS[self.network]()

    def train(self) -> tuple[torch.Tensor, torch.Tensor]:
        return samples(self.size, 0)

    def test(self) -> tuple[torch.Tensor, torch.Tensor]:
        return samples(TESTED, 1)


def plain_loop(task: Noise) -> Callable[[], object]:
    model, parts = task.model(), [each.split(TRAINED + TESTED) for each in task.train()]
    shared = {name: value.clone() for name, value in model.state_dict().items()}

    @torch.no_grad()
    def accuracy(x: torch.Tensor, y: torch.Tensor) -> float:
        return float((model.eval()(x[TRAINED:]).argmax(1) == y[TRAINED:]).float().mean())

    def before_and_after(x: torch.Tensor, y: torch.Tensor) -> tuple[float, float]:
        model.load_state_dict(shared)
        before, optimizer = accuracy(x, y), torch.optim.SGD(model.train().parameters(), 0.1)
        for rows in torch.randperm(TRAINED).split(BATCH):
            optimizer.zero_grad()
            nn.functional.cross_entropy(model(x[rows]), y[rows]).backward()
            optimizer.step()
        return before, accuracy(x, y)

    return lambda: [*map(before_and_after, *parts, strict=True)]


def with_flame(task: Noise, clients: int) -> Callable[[], object]:
    settings = {"clients": clients, "eval": {"held_out": 0.25}, "stop": {"rounds": 1}}
    learner = open_learner(flame.Condition(task=task, baseline="fedavg_ft", **settings))
    return lambda: learner.run(Evaluate(1, dict(learner.facts.init)))


def seconds(work: Callable[[], object]) -> float:
    began = process_time()
    work()
    return process_time() - began


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, nargs="+", default=[20, 1000])
    parser.add_argument("--turns", type=int, default=5)
    given = parser.parse_args()
    torch.set_num_threads(1)
    for network in MODELS:
        for clients in given.clients:
            task = Noise(network=network, size=clients * (TRAINED + TESTED))
            sides = with_flame(task, clients), plain_loop(task)
            turns = [[*map(seconds, sides)] for _ in range(given.turns)]
            own, plain = map(median, zip(*turns, strict=True))
            print(f"{network}, {clients}: {own:.3f} s for {plain:.3f} s, ratio {own / plain:.2f}")


if __name__ == "__main__":
    main()
