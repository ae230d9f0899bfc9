"""Measures how the cost of an update grows with the number of clients.

    python bench/speed/surrogate_scale.py [--clients N ...] [--accepts N]

The surrogate task computes nothing, so this measures only the runtime: asynchronous, K = 100, C a
tenth of the clients and at most 5 000, random selection. The journal is on. There are no blobs and
no checkpoints, and telemetry is `commits`.

Each row is one process. `start` is the wall time of a run that ends with its first cycle; `update`
is the CPU time of a whole run, less that of the short one, per accepted update.
"""

import argparse
import resource
import tempfile
from concurrent.futures import ProcessPoolExecutor
from math import log
from time import perf_counter, process_time

import flame
from flame.config import Condition, World

WORLD = World(level="commits", blobs="none", checkpoint=0)


def measure(clients: int, accepts: int) -> tuple[float, float, float]:
    """Return the seconds of the start, the CPU microseconds per update, and the peak in MB."""
    wall, short = _run(clients, 100)
    _, whole = _run(clients, accepts)
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    return wall, (whole - short) / (accepts - 100) * 1e6, peak


def _run(clients: int, accepts: int) -> tuple[float, float]:
    condition = Condition.model_validate(
        {
            "task": "surrogate",
            "clients": clients,
            "buffer_size": 100,
            "concurrency": min(5_000, clients // 10),
            "loop": "async",
            "refill": "at_arrival",
            "select": "random",
            "commit": ["agg_goal"],
            "delays": {"lognormal": {}},
            "eval": {"every": 0},
            "stop": {"accepts": accepts},
        }
    )
    with tempfile.TemporaryDirectory() as runs:
        wall, cpu = perf_counter(), process_time()
        flame.run(condition, WORLD, runs=runs)
        return perf_counter() - wall, process_time() - cpu


def main() -> None:
    """Print one row per number of clients, and how the cost grows."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--clients", type=int, nargs="+", default=[10**3, 10**4, 10**5, 10**6])
    parser.add_argument("--accepts", type=int, default=50_000)
    options = parser.parse_args()
    costs = []
    print(f"{'clients':>9}  {'start':>7}  {'update':>7}  {'memory':>7}")
    for clients in options.clients:
        with ProcessPoolExecutor(1) as fresh:
            start, cost, peak = fresh.submit(measure, clients, options.accepts).result()
        costs.append(cost)
        print(f"{clients:>9}  {start:5.2f} s  {cost:4.0f} µs  {peak:4.0f} MB", flush=True)
    if len(costs) > 1:
        growth = log(costs[-1] / costs[0]) / log(options.clients[-1] / options.clients[0])
        print(f"the cost of an update grows with the number of clients to the power {growth:.2f}")


if __name__ == "__main__":
    main()
