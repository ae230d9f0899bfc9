"""Measures the memory of a simulation with 10^8 parameters: FedAvg, two rounds, no blobs.

python -m bench.large_model [GOAL]
"""

import resource
import sys
import tempfile

import numpy as np
from torch import nn

import flame

WIDTH = 10_000


class Wide(flame.Task):
    """A single layer of 10^4 by 10^4, and random samples."""

    def model(self) -> nn.Module:
        return nn.Linear(WIDTH, WIDTH, bias=False)

    def train(self) -> tuple[np.ndarray, np.ndarray]:
        return np.random.default_rng(0).normal(size=(100, WIDTH)).astype("float32"), np.arange(100)

    test = train


def main(goal: int = 10) -> None:
    """Simulate, and print the peak of resident memory."""
    condition = flame.Condition(
        task="bench.large_model:Wide",
        method="local_sgd",
        trainers=goal,
        goal=goal,
        concurrency=goal,
        eval={"every": 0},
        stop={"commits": 2},
    )
    with tempfile.TemporaryDirectory() as runs:
        run = flame.run(condition, flame.World(blobs="none"), runs=runs)
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1e6
    print(f"K = {goal}: {run.verdict} in {run.wall_s:.0f} s, {peak:.1f} GB at most")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
