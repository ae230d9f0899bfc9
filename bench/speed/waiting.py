"""Measures how long a GPU would wait for flame, on a stand-in.

    python -m bench.speed.waiting [--models resnet18 ...] [--steps 10 50] [--repeats 3]

The task has the parameters of the named model, but its step computes next to nothing. Instead it
sleeps for the time that a GPU needs, under a lock that all processes share, since one GPU takes
one step at a time. A figure is the wall time of whole rounds over the time slept in them, so 1
means that the GPU never waits. It is the median of the repeats, and leaves out the start of a run.

Weights are copied within the host's memory here, where they would travel to the GPU and back.
"""

import argparse
import os
import tempfile
import time
import warnings
from pathlib import Path
from statistics import median
from typing import Any, NamedTuple

import torch
from filelock import FileLock
from torch import nn

import flame

LOG = "LOG_OF_GPU_STEPS"
"""The variable with the file in which each step notes when it began, and how long it slept."""
WIDTH, TOKENS, CLIENTS_PER_ROUND, SEEDS = 256, 8, 10, (1, 2)
LONGEST_WAIT_S = 600


class StandIn(NamedTuple):
    """rounds: those that are timed."""

    parameters: int
    step_s: float
    rounds: int


MODELS = {
    "resnet18": StandIn(11_170_000, 0.016, 3),  # on an A100: bench/references/hardware
    "cnn": StandIn(1_700_000, 0.002, 10),  # assumed, since none is published
    "lora": StandIn(4_000_000, 0.296, 1),  # a whole step of GPT-2 on an A100, from the same folder
}
WAYS = ("run", "pool", "study")


class Gpu(nn.Module):
    def __init__(self, step_s: float) -> None:
        super().__init__()
        self.step_s = step_s

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        if self.training:
            log = os.environ[LOG]
            with FileLock(f"{log}.lock").acquire(LONGEST_WAIT_S, poll_interval=0.001):
                begun = time.time()
                time.sleep(self.step_s)
                slept_s = time.time() - begun
                with open(log, "a") as file:
                    print(begun, slept_s, file=file)
        return x


class Words(flame.Task):
    """A sparse embedding has any number of parameters, of which a step touches only a few."""

    words: int
    step_s: float

    def model(self) -> nn.Module:
        embedding = nn.Embedding(self.words, WIDTH, sparse=True)
        return nn.Sequential(
            embedding, nn.Flatten(), Gpu(self.step_s), nn.Linear(WIDTH * TOKENS, 4)
        )

    def train(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.randint(self.words, (400, TOKENS)), torch.randint(4, (400,))

    def test(self) -> tuple[torch.Tensor, torch.Tensor]:
        return torch.randint(self.words, (4, TOKENS)), torch.randint(4, (4,))


class OwnFit(flame.Algorithm):
    """Has a `fit` like that of `flame new`."""

    def fit(self, client: Any) -> Any:
        for x, y in client.batches():
            client.step(0.5 * client.loss(client.model(x), y))
        return client.weights()


def wall_over_slept(model: StandIn, method: Any, way: str) -> float:
    """Make a run, or a study of two runs at once."""
    # The first round pays for the start, and the first step of the last one ends the timing.
    settings = {
        "task": Words(words=model.parameters // WIDTH, step_s=model.step_s),
        "clients": 2 * CLIENTS_PER_ROUND,
        "clients_per_round": CLIENTS_PER_ROUND,
        "stop": {"rounds": model.rounds + 2},
    }
    with tempfile.TemporaryDirectory() as runs:
        os.environ[LOG] = str(log := Path(runs, "steps"))
        if way == "study":
            flame.experiment([method], seeds=SEEDS, runs=runs, **settings)
        else:
            world = flame.World(pool=2 if way == "pool" else 0)
            run = flame.run(flame.Condition(method=method, **settings), world, runs=runs)
            assert run.verdict == "COMPLETED", run.reason
        steps = [[*map(float, line.split())] for line in log.read_text().splitlines()]
    in_round = method.steps * CLIENTS_PER_ROUND * (len(SEEDS) if way == "study" else 1)
    timed, (end, _) = steps[-(model.rounds + 1) * in_round : -in_round], steps[-in_round]
    return (end - timed[0][0]) / sum(slept_s for _, slept_s in timed)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--models", nargs="+", choices=MODELS, default=[*MODELS])
    parser.add_argument("--steps", nargs="+", type=int, default=[10, 50])
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    parser.add_argument("--repeats", type=int, default=3)
    asked = parser.parse_args()
    warnings.simplefilter("ignore")
    for name in asked.models:
        for steps in asked.steps:
            for algorithm, kind in {"FedAvg": flame.FedAvg, "own fit": OwnFit}.items():
                for way in asked.ways:
                    method = kind(lr=0.01, steps=steps)
                    found = [
                        wall_over_slept(MODELS[name], method, way) for _ in range(asked.repeats)
                    ]
                    case = f"{name}, {steps} steps, {algorithm}, {way}"
                    spread = f"{min(found):.2f} to {max(found):.2f}"
                    print(f"{case}: {median(found):.2f} ({spread})", flush=True)


if __name__ == "__main__":
    main()
