"""flame's saved learning curves beside three that FluxTune's authors have recorded.

    python -m bench.original.learning [FOLDER]

FOLDER has runs or curve files of the experiments `recorded-*`; by default, those that come with
flame. The recorded points are from the digests p1_fwdllm, p1_fluxtune and a10, which `records`
credits. They include the first evaluation at the target. flame evaluates at other commits, so its
values are interpolated. `midway.csv` has all evaluations of two records from commit 100 to 180.
"""

from argparse import ArgumentParser
from collections.abc import Iterable, Iterator, Mapping, Sequence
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
RIVALS = ("FwdLLM", "FluxTune")
MIDWAY = pl.col("commits").is_between(100, 180)
LOSS_COMMITS = range(100, 181, 20)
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
    yield [f"minutes to an accuracy of {TARGET}", *RIVALS, "FluxTune's lead over FwdLLM"]
    rows = {
        "recorded": [[record_of(system)] for system in RIVALS],
        "flame": [seeds_of(curves, system) for system in RIVALS],
        "flame with masked padding": [seeds_of(curves, system, "-masked") for system in RIVALS],
    }
    for name, systems in rows.items():
        minutes = [[*map(minutes_to_target, seeds)] or [nan] for seeds in systems]
        fwdllm, fluxtune = map(fmean, minutes)
        yield [name, *(cell(each, ".0f") for each in minutes), cell([fwdllm / fluxtune], ".1f")]


def ratios(system: str, seeds: Seeds, column: str) -> str:
    """Return the range of flame's values over the recorded ones, at all points that both have."""
    recorded = record_of(system).select("commits", column).rows()
    found = [at_commit(seed, column, at) / value for seed in seeds for at, value in recorded]
    return f"{np.nanmin(found):.2f} to {np.nanmax(found):.2f}"


def clocks(systems: Mapping[str, Seeds]) -> Iterator[list[str]]:
    yield ["flame over the record", "seeds", "time of a commit", "uploads until then"]
    for name, seeds in systems.items():
        yield [
            name,
            str(len(seeds)),
            *(ratios(name, seeds, each) for each in ("time_s", "uploads")),
        ]


def jitter(curve: pl.DataFrame) -> float:
    """Return the standard deviation of the accuracy around its straight line."""
    line = np.polyval(np.polyfit(curve["commits"], curve["score"], 1), curve["commits"])
    return float(np.std(curve["score"].to_numpy() - line, ddof=2))


def accuracies(systems: Mapping[str, Seeds]) -> Iterator[list[str]]:
    """Yield the titles, and the mean accuracy midway for each form of FluxTune."""
    yield ["accuracy, commits 100 to 180", "mean there", "mean here", "jitter there", "jitter here"]
    records = pl.read_csv(RECORDED / "midway.csv")
    for name, seeds in systems.items():
        theirs = records.filter(record=SYSTEMS[name])
        ours = [part for seed in seeds if (part := seed.filter(MIDWAY)).height > 2]
        if theirs.height and ours:
            means = (
                cell((fmean(each["score"]) for each in side), ".2f") for side in ([theirs], ours)
            )
            yield [name, *means, *(cell(map(jitter, side), ".2f") for side in ([theirs], ours))]


def losses(systems: Mapping[str, Seeds]) -> Iterator[list[str]]:
    yield ["loss at commit", *map(str, LOSS_COMMITS)]
    for name, seeds in systems.items():
        for seed in seeds:
            values = (cell([at_commit(seed, "loss", at)], ".2f") for at in LOSS_COMMITS)
            yield [f"{name}, seed {seed['seed'][0]}", *values]


def as_markdown(rows: Iterable[list[str]]) -> str:
    titles, *others = rows
    first, *lines = (f"| {' | '.join(row)} |" for row in (titles, *others))
    return "\n".join([first, "|---|" + "---:|" * len(titles[1:]), *lines])


def tables(folder: Path) -> list[str]:
    curves = flame.open_runs(folder).curves()
    systems = {name: seeds for name in SYSTEMS if (seeds := seeds_of(curves, name))}
    summaries = times(curves), clocks(systems), accuracies(systems), losses(systems)
    return [*map(as_markdown, (*summaries, *(points(*each) for each in systems.items())))]


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("folder", nargs="?", type=Path, default=RECORDED)
    print("\n\n".join(tables(parser.parse_args().folder)))
