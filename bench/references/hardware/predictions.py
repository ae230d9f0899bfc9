"""Holds flame's prices against plain torch loops of ten architectures.

flame hardware measure here.yaml --threads 1
python -m bench.references.hardware.predictions time here.yaml
python -m bench.references.hardware.predictions memory
"""

import sys
import warnings
from multiprocessing import get_context
from statistics import median

import torch

import flame
from bench.references.hardware.architectures import CASES, FORWARD_GRADIENTS, condition
from bench.references.hardware.plain import needed_bytes, step_of
from flame.counting.benchmark import median_seconds

WORKS = [*((name, None) for name in CASES), *FORWARD_GRADIENTS.items()]


def label(name, estimator):
    return f"{name}, {estimator}" if estimator else name


def times(device):
    torch.set_num_threads(1)
    measured = median_seconds([step_of(*work) for work in WORKS])
    factors = []
    print("| step | measured | predicted | ratio |\n|---|---|---|---|")
    for (name, estimator), seconds in zip(WORKS, measured, strict=True):
        predicted = flame.price(condition(name, device, estimator))["seconds"][0]
        ratio = predicted / seconds
        factors += [] if estimator else [max(ratio, 1 / ratio)]
        print(f"| {label(name, estimator)} | {seconds:.3f} s | {predicted:.3f} s | {ratio:.2f} |")
    print(f"The ten are off by {median(factors):.2f} in the median, {max(factors):.2f} at worst.")


def memory():
    works = [(*work, is_lean) for work in WORKS for is_lean in (False, True)]
    torch.optim.SGD([torch.zeros(1)])  # imports much of torch, which each fork would do again
    with get_context("fork").Pool(1, maxtasksperchild=1) as processes:
        needed = processes.starmap(needed_bytes, works, chunksize=1)
    print("| step | counted | ratio to a process | to one that returns freed memory |")
    print("|---|---|---|---|")
    for (name, estimator), usual, lean in zip(WORKS, needed[::2], needed[1::2], strict=True):
        counted = flame.price(condition(name, "raspberry_pi_5", estimator))["peak_bytes"][0]
        cells = f"{counted / 1e6:.0f} MB | {counted / usual:.2f} | {counted / lean:.2f}"
        print(f"| {label(name, estimator)} | {cells} |", flush=True)


if __name__ == "__main__":
    warnings.filterwarnings("ignore", "times on ")
    {"time": times, "memory": memory}[sys.argv[1]](*sys.argv[2:])
