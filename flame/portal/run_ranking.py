"""What the list of runs must know to average and rank them as `flame table` does."""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

from flame.analysis.run_reader import FAILED
from flame.analysis.tuning.best_settings import Standing, ranks
from flame.config.files.sweeps import describe_point
from flame.errors import ConfigError, TelemetryError
from flame.portal.derived_records import Record
from flame.store.reported_runs import (
    REPLACED,
    SWEPT,
    ListedRun,
    as_rivals,
    list_run,
    old_tunings,
    report,
    with_outdated_rules,
)
from flame.store.run_differences import (
    Shown,
    edits_of_user,
    of_earlier_code,
    other_inputs,
    other_values_in,
)
from flame.store.rundir import RunDir
from flame.store.tuning_winners import Winner, Winners


def choices_of(summaries: Mapping[Path, Record]) -> list[Record]:
    """Return for each run whether it is reported, its tuning, and its rank among its rivals.

    All that may change after its end. Unlike a table, the list has real runs beside simulations.
    """
    winners_in, found = cache(Winners), {path: dict[str, Any]() for path in summaries}
    by_world = defaultdict[str, list[ListedRun]](list)
    shown = dict[Path, Shown]()
    for path in summaries:
        with suppress(TelemetryError):  # the list says that it can't be read
            run, winners = _opened(path, summaries[path].get("run_fp")), None
            with suppress(ConfigError):  # it is then listed like any other run
                winners = winners_in(path.parent)
                found[path] |= {"is_tuning": True} if winners.tuned_by(run) else {}
            by_world[run.world.kind].append(listed := list_run(run, winners))
            if listed.is_whole:
                shown[path] = _shown(run, run.last_wanted, tuple(edits_of_user(run)))
    earlier = of_earlier_code([*shown.values()])
    for runs in by_world.values():
        reported, with_swept = report(runs), as_rivals(runs)
        arms = reported.arms
        for listed, why in reported.left_out.items():
            found[listed.path] |= {"is_of_sweep": why == SWEPT, "is_replaced": why == REPLACED}
        rivals = (with_swept.get(arm[0], arm) for arm in arms)
        order = ranks([{run.seed: _standing(summaries[run.path]) for run in arm} for arm in rivals])
        outdated = _outdated_among_rivals(arms, summaries)
        rank_of = {at: rank for rank, at in enumerate(order) if outdated.isdisjoint(arms[at])}
        mixed = _mixed_inputs([run for arm in arms for run in arm if run.path in shown], shown)
        for place, arm in enumerate(arms):
            for listed in arm:
                found[listed.path] |= {"is_reported": True, "rank": rank_of.get(place)}
                found[listed.path] |= {"mixed": mixed.get(listed.run_set, [])}
                found[listed.path] |= _of_winner(listed.winner, arm) if listed.winner else {}
    for path in (path for path in shown if shown[path].label in earlier):
        found[path] |= {"has_earlier_code": True, "rank": None}
    return [*found.values()]


def arms_of(runs: Iterable[RunDir]) -> dict[str, Record]:
    """Return for each run its row in `flame table RUN...`, and why it may join no mean.

    A saved page can show any part of its runs. So a run that this table leaves out has the runs
    that it `yields_to`, and stands apart only beside one of these. Raises TelemetryError.
    """
    listed = [list_run(run, is_named=True) for run in runs]
    left_out, first, found = report(listed).left_out, dict[Hashable, str](), {}
    for run in listed:
        why, row = left_out.get(run), (run.run_set, run.arm) if run.is_whole else run.name
        alike = [each for each in listed if why and (each.run_set, each.arm) == row]
        ahead = [each for each in alike if each is not run and run in report([run, each]).left_out]
        found[run.name] = {
            "arm": first.setdefault(row, run.name),
            "apart": why if run.is_whole else "forked" if run.is_fork else "unfinished",
            "yields_to": [each.name for each in ahead or alike if ahead or each not in left_out],
        }
    return found


def _mixed_inputs(runs: list[ListedRun], shown: Mapping[Path, Shown]) -> dict[str, list[str]]:
    """Return for each experiment in which data, weights and values its runs differ."""
    run_sets = defaultdict[str, list[Shown]](list)
    for run in runs:
        run_sets[run.run_set].append(shown[run.path])
    return {
        name: [*other_inputs(its).inputs, *other_values_in(its)] for name, its in run_sets.items()
    }


@lru_cache(maxsize=4096)
def _shown(run: RunDir, last_wanted: str, edited: tuple[str, ...]) -> Shown:
    """Nothing else of a finished run changes."""
    return Shown.of(run)


@lru_cache(maxsize=4096)
def _opened(path: Path, run_fp: str | None) -> RunDir:
    """The page asks every few seconds, and the settings of a run never change."""
    return RunDir(path)


def _outdated_among_rivals(
    arms: list[list[ListedRun]], summaries: Mapping[Path, Record]
) -> set[ListedRun]:
    rivals = defaultdict[tuple[str, str], list[ListedRun]](list)
    for arm in arms:
        rivals[arm[0].run_set, summaries[arm[0].path].get("baseline", "")] += arm
    return {run for runs in rivals.values() for run in with_outdated_rules(runs)}


def _standing(summary: Record) -> Standing:
    tuned = summary.get("tuned")
    if tuned is None or tuned["value"] is None or summary["verdict"][0] in FAILED:
        return Standing()
    return Standing(None, -tuned["sign"] * tuned["value"], tuned["loss"])


def _of_winner(winner: Winner, arm: list[ListedRun]) -> Record:
    point, doubts = describe_point(winner.point), [*winner.doubts, *old_tunings(arm)]
    return {"winner": {"point": point, "how": winner.how, "doubts": doubts}}
