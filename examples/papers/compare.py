"""Runs the published results, and prints the papers' numbers beside flame's.

    python compare.py [RUN_SET ...] [--runs FOLDER]

Runs that have finished are kept. `published.csv` has the papers' numbers, and `results.csv` gets
flame's, for each seed.
"""

import argparse
import subprocess
import sys
from math import inf
from pathlib import Path
from statistics import fmean, median

import polars as pl

import flame

HERE = Path(__file__).parent
KEY = ["run_set", "baseline", "measure", "first", "last"]
TITLES = {"score": "accuracy", "train_set_loss": "training loss"}
ROUNDS_TO = "rounds_to_"


def measured(curve, measure, first, last):
    """Return a measure over the rounds `first` to `last`. A target that is missed takes forever."""
    curve = curve.filter(pl.col("commits").is_between(first, last))
    if measure.startswith(ROUNDS_TO):
        reached = curve.filter(pl.col("score") >= float(measure.removeprefix(ROUNDS_TO)))
        return float(min(reached["commits"], default=inf))
    return curve[measure].mean()


def results_of(published, runs):
    """Return a row for each published number and seed."""
    results, rows = flame.open_runs(runs), []
    for run_set, baseline, *measure in published.select(KEY).rows():
        curves = results.where(run_set=run_set, baseline=baseline).curves().sort("seed")
        for (seed,), curve in curves.group_by("seed", maintain_order=True):
            rows.append((run_set, baseline, *measure, seed, round(measured(curve, *measure), 4)))
    return pl.DataFrame(rows, [*KEY, "seed", "flame"], orient="row")


def verdict(measure, paper, seeds):
    if min(seeds) <= paper <= max(seeds):
        return "within the seeds"
    is_close = measure == "score" and abs(fmean(seeds) - paper) <= 0.02
    return "within two points" if is_close else "**differs**"


def table(published, results):
    """Return both in Markdown."""
    lines = [
        "| experiment | algorithm | measure | paper | flame (range) | seeds | |",
        "|---" * 7 + "|",
    ]
    seeds_of = results.group_by(KEY).agg("flame")
    joined = published.join(seeds_of, KEY, maintain_order="left").select(*KEY, "value", "flame")
    for run_set, baseline, measure, first, last, paper, seeds in joined.rows():
        if measure.startswith(ROUNDS_TO):
            title, digits, middle = f"median rounds to {measure.removeprefix(ROUNDS_TO)}", 0, median
        else:
            rounds = f"round {last}" if first == last else f"rounds {first} to {last}"
            title, digits, middle = f"{TITLES[measure]}, {rounds}", 3, fmean
        theirs, mean, low, high = (
            "never" if each == inf else f"{each:.{digits}f}"
            for each in (paper, middle(seeds), min(seeds), max(seeds))
        )
        cells = [f"`{run_set}`", f"`{baseline}`", title, theirs, f"{mean} ({low} to {high})"]
        lines.append(f"| {' | '.join([*cells, str(len(seeds)), verdict(measure, paper, seeds)])} |")
    return "\n".join(lines)


def main():
    published = pl.read_csv(HERE / "published.csv")
    known = published["run_set"].unique(maintain_order=True).to_list()
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("run_sets", nargs="*", default=known, help=", ".join(known))
    parser.add_argument("--runs", type=Path, default=HERE / "runs")
    given = parser.parse_args()
    runs = given.runs.resolve()
    for name in given.run_sets:
        if name not in known:
            parser.error(f"there is no experiment `{name}`; choose from {', '.join(known)}")
        command = [sys.executable, "-m", "flame.cli", "run", name, "--resume", "--runs", runs]
        if code := subprocess.run(command, cwd=HERE, stdout=sys.stderr, check=False).returncode:
            sys.exit(code)
    is_chosen = pl.col("run_set").is_in(given.run_sets)
    results = results_of(published.filter(is_chosen), runs)
    print(table(published, results))
    others = pl.read_csv(HERE / "results.csv", schema=results.schema).filter(~is_chosen)
    pl.concat([others, results]).sort(*KEY, "seed").write_csv(HERE / "results.csv")


if __name__ == "__main__":
    main()
