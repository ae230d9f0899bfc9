"""How often the interval of three seeds holds the truth (bench/references/README.md).

    python -m bench.references.intervals

FedAvg and FedBuff run with 40 seeds each on the toy task, with lognormal delays, and are scored in
each round. The truth is the ratio, or the difference, of their mean costs over the seeds that
reach the target. A study draws three of these seeds, keeps the rows of their curves that an
`eval.every` would have, and asks for their table. This takes about three CPU minutes.
"""

from collections.abc import Sequence
from dataclasses import replace
from random import Random
from statistics import fmean
from tempfile import TemporaryDirectory

import polars as pl

import flame
from flame.analysis.results import Results
from flame.analysis.run_reader import OpenedRun

SEEDS, STUDIES = range(1, 41), 400
GOALS = ((0.75, 1), (0.8, 1), (0.78, 2))
"""Targets with their windows."""
COSTS = {"time": "time_s", "traffic": "bytes", "energy": "joules"}
SHARED = {
    "task": "toy",
    "clients": 20,
    "partition": {"type": "niid_label", "alpha": 0.5},
    "delays": {"lognormal": {}},
    "system_model": {"watts": {"computing": 2, "sending": 1, "receiving": 0.5, "waiting": 0.3}},
    "stop": {"rounds": 40},
}
ARMS = (
    {"baseline": "fedavg", "clients_per_round": 4, "method": {"steps": 2, "lr": 0.02}},
    {"baseline": "fedbuff", "buffer_size": 4, "concurrency": 8, "method": {"steps": 3, "lr": 0.02}},
)
Pair = Sequence[OpenedRun]
"""FedAvg and FedBuff with one seed."""


def make_pairs(folder: str) -> list[Pair]:
    world = flame.World(pool=0, journal=False, checkpoint=0)
    conditions = ([flame.Condition(seed=seed, **SHARED, **arm) for arm in ARMS] for seed in SEEDS)
    made = ([flame.run(each, world, runs=folder) for each in pair] for pair in conditions)
    return [flame.open_runs(pair)._runs for pair in made]


def thinned(pair: Pair, every: int) -> Pair:
    return [replace(run, curve=run.curve.filter(pl.col("commits") % every == 0)) for run in pair]


def coverages(pairs: Sequence[Pair], every: int, target: float, window: int) -> list[list[float]]:
    """Return the shares for the speed-ups and for the differences, each with one for each cost."""

    def cost(run: OpenedRun, column: str) -> float | None:
        return run.cost_to(target, column, window=window)

    pairs = [pair for pair in pairs if all(cost(run, "time_s") for run in thinned(pair, every))]
    truths = {}
    for name, column in COSTS.items():
        theirs, own = (fmean(cost(run, column) for run in arm) for arm in zip(*pairs, strict=True))
        truths |= {(name, "speedup"): theirs / own, (name, "diff"): own - theirs}
    rng, held = Random(0), dict.fromkeys(truths, 0)
    for _ in range(STUDIES):
        study = Results([run for pair in rng.sample(pairs, 3) for run in thinned(pair, every)])
        table = study.table(target, [*COSTS], versus="fedavg", speedup=True, window=window)
        [row] = table.frame.filter(baseline="fedbuff").to_dicts()
        for (name, kind), truth in truths.items():
            low, high = (row[f"{name}_to_target_{kind}_{end}"] for end in ("low", "high"))
            held[name, kind] += low <= truth <= high
    return [[held[name, kind] / STUDIES for name in COSTS] for kind in ("speedup", "diff")]


def main() -> None:
    with TemporaryDirectory() as folder:
        pairs = make_pairs(folder)
        print("| `eval.every` | speed-ups | differences |\n|---|---|---|")
        for every in (1, 5, 10):
            found = [coverages(pairs, every, *goal) for goal in GOALS]
            shares = (
                [share for goal in kind for share in goal] for kind in zip(*found, strict=True)
            )
            cells = (f"{fmean(each):.2f} ({min(each):.2f} to {max(each):.2f})" for each in shares)
            print(f"| {every} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
