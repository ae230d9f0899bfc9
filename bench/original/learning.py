"""flame's saved learning curves beside three that FluxTune's authors have recorded.

    python -m bench.original.learning [FOLDER]

FOLDER has runs or curve files of the experiments `recorded-*`; by default, those that come with
flame. The recorded points are from the digests p1_fwdllm, p1_fluxtune and a10, which `records`
credits. They include the first evaluation at the target. flame evaluates at other commits, so its
values are interpolated.
"""

from argparse import ArgumentParser
from collections.abc import Iterable, Iterator, Sequence
from math import isnan, nan
from pathlib import Path
from statistics import fmean

import numpy as np
import polars as pl

import flame

RECORDED = Path(__file__).parents[2] / "studies" / "original" / "recorded"
SYSTEMS = {"FwdLLM": "fwdllm", "FluxTune": "fluxtune", "synchronous FluxTune": "fluxtune-sync"}
"""Each system's name in its record's file and in its experiments."""

TARGET = 0.8
COMPARED = {
    "accuracy": ("score", ".3f"),
    "seconds": ("time_s", ".0f"),
    "uploads": ("uploads", ".0f"),
}
"""The column and the format of each measure."""

Seeds = Sequence[pl.DataFrame]


def record_of(system: str) -> pl.DataFrame:
    return pl.read_csv(RECORDED / f"{SYSTEMS[system]}.csv")


def seeds_of(curves: pl.DataFrame, system: str, suffix: str = "") -> Seeds:
    own = curves.filter(run_set=f"recorded-{SYSTEMS[system]}{suffix}")
    return own.sort("seed", "commits").partition_by("run")


def at_commit(curve: pl.DataFrame, column: str, commit: int) -> float:
    """Return NaN outside of the curve."""
    return float(np.interp(commit, curve["commits"], curve[column], left=nan, right=nan))


def minutes_to_target(curve: pl.DataFrame) -> float:
    """Return NaN if the curve never reaches it."""
    return min(curve.filter(pl.col("score") >= TARGET)["time_s"], default=nan) / 60


def cell(values: Iterable[float], form: str) -> str:
    *others, last = ("-" if isnan(each) else format(each, form) for each in values)
    return f"{', '.join(others)} and {last}" if others else last


def points(system: str, seeds: Seeds) -> Iterator[list[str]]:
    """Yield the titles, and a row for each recorded point."""
    titles = (f"{name} {side}" for name in COMPARED for side in ("there", "here"))
    yield [f"commit of {system}", *titles]
    for point in record_of(system).iter_rows(named=True):
        row = [str(point["commits"])]
        for column, form in COMPARED.values():
            ours = (at_commit(seed, column, point["commits"]) for seed in seeds)
            row += [cell([point[column]], form), cell(ours, form)]
        yield row


def times(curves: pl.DataFrame) -> Iterator[list[str]]:
    """Yield the titles, and a row for the record and for each padding."""
    yield [f"minutes to an accuracy of {TARGET}", *SYSTEMS, "FluxTune's lead over FwdLLM"]
    rows = {
        "recorded": [[record_of(system)] for system in SYSTEMS],
        "flame": [seeds_of(curves, system) for system in SYSTEMS],
        "flame with masked padding": [seeds_of(curves, system, "-masked") for system in SYSTEMS],
    }
    for name, systems in rows.items():
        minutes = [[*map(minutes_to_target, seeds)] or [nan] for seeds in systems]
        fwdllm, fluxtune, _ = map(fmean, minutes)
        yield [name, *(cell(each, ".0f") for each in minutes), cell([fwdllm / fluxtune], ".1f")]


def as_markdown(rows: Iterable[list[str]]) -> str:
    titles, *others = rows
    first, *lines = (f"| {' | '.join(row)} |" for row in (titles, *others))
    return "\n".join([first, "|---|" + "---:|" * len(titles[1:]), *lines])


def tables(folder: Path) -> list[str]:
    curves = flame.open_runs(folder).curves()
    compared = (points(name, seeds) for name in SYSTEMS if (seeds := seeds_of(curves, name)))
    return [*map(as_markdown, (times(curves), *compared))]


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folder", nargs="?", type=Path, default=RECORDED)
    print("\n\n".join(tables(parser.parse_args().folder)))
