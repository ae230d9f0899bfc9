"""The CPU time that `hardware` adds to a simulation of 100 rounds.

python -m bench.references.hardware.overhead [TURNS]

Runs with and without it take turns. A noisy machine hides a few per cent in their ratio, so the
parts that `hardware` adds are also timed inside the run.
"""

import sys
import tempfile
import time
import warnings
from statistics import median

import flame
from flame.config.fleet.devices import Workloads
from flame.examples.algorithms.handwriting import Digits
from flame.launch.preflight import preparing
from flame.roles.timing.spending import Spending

PARTS = [
    (preparing.PreparedRun, "try_out"),
    (Workloads, "profile"),
    *((Spending, name) for name in ("planned", "end", "close")),
]
inside = [0.0]


def timed(function):
    def call(*arguments, **keywords):
        before, began = inside[0], time.process_time()
        try:
            return function(*arguments, **keywords)
        finally:
            inside[0] = before + time.process_time() - began  # calls inside it count once

    return call


def cpu_seconds(**settings):
    sizes = {"trainers": 20, "goal": 10, "concurrency": 10, "stop": {"rounds": 100}}
    condition = flame.Condition(task=Digits(), method=flame.FedAvg(), **sizes, **settings)
    inside[0], began = 0.0, time.process_time()
    with tempfile.TemporaryDirectory() as runs:
        flame.run(condition, flame.World(pool=0), runs=runs)
    return time.process_time() - began, inside[0]


def main(turns):
    warnings.simplefilter("ignore")
    for owner, name in PARTS:
        setattr(owner, name, timed(getattr(owner, name)))
    cpu_seconds()  # imports
    pairs = [(cpu_seconds(hardware="phones"), cpu_seconds()[0]) for _ in range(turns)]
    ratios = [counted / plain for (counted, _), plain in pairs]
    shares = [100 * added / (counted - added) for (counted, added), _ in pairs]
    print(f"plain: {median(plain for _, plain in pairs):.1f} s")
    print(f"ratio: {median(ratios):.3f} ({min(ratios):.3f} to {max(ratios):.3f})")
    print(f"timed inside: {median(shares):.1f} %; {shares[0]:.1f} % in the first, with its imports")


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 5)
