"""Prints the figures of bench/references/README.md.

python -m bench.references.links traces DIR the recorded links in DIR against SimPy
python -m bench.references.links server     the server's link against fair sharing in SimPy
python -m bench.references.links cost       CPU time that the server's link adds to an assignment
"""

import sys
import warnings
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from time import process_time

import numpy as np

from bench.references.links.comparisons import LOOPS, Sharing, error_on_traces, simulate

SEEDS = (11, 12, 13)
LOADS = (0.5, 1.5, 5.0)
LINES = (0.05, 0.2, 1.0)
"""One for each seed."""


def traces(folder: Path, links: Path) -> None:
    journeys = sorted((links / "hsdpa").glob("*"))
    lte = [[links / "mahimahi" / f"ATT-LTE-driving-2016.{way}"] for way in ("down", "up")]
    if not journeys:
        sys.exit(f"`{links}` has no folder hsdpa; bench/references/README.md says where to get it")
    for name, (down, up) in {"HSDPA": (journeys, journeys[::-1]), "Mahimahi": lte}.items():
        error_s = error_on_traces(folder, down, up, size=800_000, clients=20, updates=400)
        print(f"{name}: 400 updates of 20 clients, at most {1e3 * error_s:.6f} ms apart")


def server(folder: Path) -> None:
    print("Error of the models' times in %: mean, and worst, over three seeds")
    print(f"| loop | clients | {' | '.join(f'load {load:g}' for load in LOADS)} |")
    highest = 0.0
    for clients in (100, 300):
        for loop in LOOPS:
            cells = []
            for load in LOADS:
                results = [
                    Sharing(loop, load, line, clients, seed=seed).compare(folder)
                    for seed, line in zip(SEEDS, LINES, strict=True)
                ]
                errors = 100 * np.abs(np.concatenate([errors for errors, _ in results]))
                cells.append(f"{errors.mean():.1f}, {errors.max():.1f}")
                highest = max(highest, *(use for _, use in results))
            print(f"| {loop} | 100 of {clients} | {' | '.join(cells)} |", flush=True)
    print(f"Highest use of the link in any window: {highest:.6f} of its limit")


def cost(folder: Path) -> None:
    random = Random(1)
    for slots in (100, 1000):
        work_s = [10 * random.lognormvariate(0, 0.7) for _ in range(slots)]
        mbit = slots * 8000 * 8e-6 / 15
        for name in ("rounds", "async"):
            goal, took = LOOPS[name]["buffer_size"] * slots // 100, []
            for wan in ({}, {"server_down_mbit": mbit, "server_up_mbit": mbit}):
                settings = LOOPS[name] | {"buffer_size": goal, "stop": {"rounds": 3000 // goal}}
                started = process_time()
                run = simulate(folder, 8000, work_s, network=wan, concurrency=slots, **settings)
                took.append((process_time() - started) / run.frame("dispatch").height)
            print(f"{slots} at work, {name}: {1e3 * took[0]:.1f} ms, and {1e3 * took[1]:.1f} with")


if __name__ == "__main__":
    parts = {part.__name__: part for part in (traces, server, cost)}
    if len(sys.argv) != 2 + ("traces" in sys.argv[1:2]) or sys.argv[1] not in parts:
        sys.exit(__doc__)
    with TemporaryDirectory() as runs, warnings.catch_warnings(action="ignore"):
        parts[sys.argv[1]](Path(runs), *map(Path, sys.argv[2:]))
