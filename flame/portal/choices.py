"""What the list of runs must know to average and rank them as `flame table` does."""

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

from flame.analysis.opened import FAILED
from flame.analysis.tuning import Standing, ranks
from flame.config.files.sweeps import describe_point
from flame.errors import ConfigError, TelemetryError
from flame.portal.records import Record
from flame.telemetry.reported import REPLACED, SWEPT, ListedRun, list_run, old_tunings, report
from flame.telemetry.rundir import RunDir
from flame.telemetry.winners import Winner, Winners


def choices_of(summaries: Mapping[Path, Record]) -> list[Record]:
    """Return for each run whether it is reported, its tuning, and its rank among its rivals.

    All that may change after its end. Unlike a table, the list has real runs beside simulations.
    """
    winners_in, found = cache(Winners), {path: dict[str, Any]() for path in summaries}
    by_world = defaultdict[str, list[ListedRun]](list)
    for path in summaries:
        with suppress(TelemetryError):  # the list says that it can't be read
            run, winners = _opened(path, summaries[path].get("run_fp")), None
            with suppress(ConfigError):  # it is then listed like any other run
                winners = winners_in(path.parent)
                found[path] |= {"is_tuning": True} if winners.tuned_by(run) else {}
            by_world[run.world.kind].append(list_run(run, winners))
    for reported in map(report, by_world.values()):
        arms = reported.arms
        for listed, why in reported.left_out.items():
            found[listed.path] |= {"is_of_sweep": why == SWEPT, "is_replaced": why == REPLACED}
        order = ranks([[_standing(summaries[run.path]) for run in arm] for arm in arms])
        rank_of = {place: rank for rank, place in enumerate(order)}
        for place, arm in enumerate(arms):
            for listed in arm:
                found[listed.path] |= {"is_reported": True, "rank": rank_of.get(place)}
                found[listed.path] |= _of_winner(listed.winner, arm) if listed.winner else {}
    return [*found.values()]


@lru_cache(maxsize=4096)
def _opened(path: Path, run_fp: str | None) -> RunDir:
    """The page asks every few seconds, and the settings of a run never change."""
    return RunDir(path)


def _standing(summary: Record) -> Standing:
    tuned = summary.get("tuned")
    if tuned is None or tuned["value"] is None or summary["verdict"][0] in FAILED:
        return Standing()
    return Standing(None, -tuned["sign"] * tuned["value"], tuned["loss"])


def _of_winner(winner: Winner, arm: list[ListedRun]) -> Record:
    point, doubts = describe_point(winner.point), [*winner.doubts, *old_tunings(arm)]
    return {"winner": {"point": point, "how": winner.how, "doubts": doubts}}
