"""Time and error of the gradients of `original-cpu` with a fast kernel, against PyTorch's own.

    python -m bench.original.gradients [KERNELS]

It needs `flame data prepare agnews`. Both kernels compute the gradient of each client's first bin
at the initial weights. They take turns on one thread, so that they are timed under the same load.
"""

from argparse import ArgumentParser
from statistics import median
from time import process_time

import numpy as np
from numpy.typing import NDArray

from bench.original.slopes import condition_of
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.kernels import CANDIDATES
from flame.vectors import Vector, norm, vector

CLIENTS = 12


def timed_gradient(learner: Learner, rows: NDArray[np.int64]) -> tuple[Vector, float]:
    """Return the gradient at the initial weights, and its CPU seconds."""
    theta = vector(learner.facts.init["theta"])
    with learner.threads():
        started = process_time()
        _, gradient = learner.task.objective(rows).gradient(theta)
        return gradient, process_time() - started


def main(kernels: str) -> None:
    condition = condition_of("original-cpu", "fwdllm", "kernels=plain")
    plain = open_learner(condition)
    fast = open_learner(condition_of("original-cpu", "fwdllm", f"kernels={kernels}"))
    first, *bins = (condition.method.bin(plain.task, node, 0) for node in condition.nodes)
    for learner in (plain, fast):
        timed_gradient(learner, first)  # the first gradient prepares the weights

    gains, errors = [], []
    for rows in bins[:CLIENTS]:
        exact, plain_s = timed_gradient(plain, rows)
        rounded, fast_s = timed_gradient(fast, rows)
        gains.append(plain_s / fast_s)
        errors.append(norm(rounded - exact) / norm(exact))
    print(
        f"{fast.facts.kernels}: {len(gains)} gradients are {median(gains):.2f} times as fast"
        f" ({min(gains):.2f} to {max(gains):.2f}),"
        f" and off by {min(errors):.2%} to {max(errors):.2%} of their norm"
    )


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("kernels", nargs="?", choices=CANDIDATES, default="int16")
    main(parser.parse_args().kernels)
