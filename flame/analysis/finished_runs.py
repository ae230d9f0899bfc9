"""Finds the finished runs in a folder, and those that belong to an experiment.

The name of a directory contains an experiment, but a sweep, a flag or a fork may have changed the
condition. So the runs of an experiment are those with its condition in experiments.yaml, whatever
the seed. If the file doesn't have the experiment, the condition of the newest run counts. Among
these, `flame.store.reported_runs` chooses.
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from pathlib import Path
from typing import Literal

from flame.config import world as worlds
from flame.config.checks.differences import has_kernels_of
from flame.config.condition import Condition
from flame.config.experiments import Experiments
from flame.config.files.sweeps import Point
from flame.config.fingerprint import condition_fp, run_fp, seedless_fp
from flame.errors import TelemetryError, reading_runs
from flame.store.arms import (
    arm_of,
    can_serve,
    in_one_world_each,
    is_finished,
    is_whole,
)
from flame.store.curve_file import CurveFile, curve_files_in
from flame.store.digest_aliases import SameCode
from flame.store.reported_runs import SWEPT, ListedRun, is_in_scope, list_run, report
from flame.store.rundir import RunDir, named_like_runs
from flame.store.tuning_winners import Winners

World = Literal["real", "sim"]


def finished_runs(folder: Path, world: World | None = None) -> Iterator[RunDir]:
    """Yield the runs that weren't interrupted, oldest first."""
    for path in named_like_runs(folder):
        try:
            run = RunDir(path)
            is_wanted = world in (None, run.world.kind) and is_finished(run)
        except TelemetryError:
            continue
        if is_wanted:
            yield run


def _finished_or_saved(
    folder: Path, world: World, written: Iterable[Condition] = ()
) -> list[RunDir]:
    """Return `finished_runs` and the curve files of such runs, the last wanted one last."""
    with reading_runs("export that run's curve again, or remove the file"):
        saved = [*map(CurveFile, curve_files_in(folder))]
        ended = [run for run in saved if run.world.kind == world and is_finished(run)]
    runs = map(SameCode([folder], written).joined, [*finished_runs(folder, world), *ended])
    return sorted(runs, key=lambda run: run.last_wanted)


def by_fingerprint(folder: Path, points: Iterable[Condition] = ()) -> dict[str, RunDir]:
    """Return the newest run of each condition that a sweep of these could have made, by run_fp."""
    least = worlds.World(kind="sim", level="summary")
    written = {run_fp(point): point for point in points}
    serving = (
        run
        for run in map(SameCode([folder], written.values()).joined, finished_runs(folder, "sim"))
        if is_whole(run) and can_serve(run, least) and _may_show(run, written.get(run.run_fp))
    )
    # A sweep names its points itself, so neither a tuning nor a mark leaves one out.
    listed = {list_run(run, is_named=True): run for run in serving}
    return {run.run_fp: run for run in _reported(listed)[0]}


def _may_show(run: RunDir, written: Condition | None) -> bool:
    return written is None or has_kernels_of(written, run.condition)


def simulations_in(folder: Path) -> list[RunDir]:
    """Return the simulations that a folder stands for: one arm of each condition."""
    winners, whole = Winners(folder), filter(is_whole, _finished_or_saved(folder, "sim"))
    listed = {list_run(run, winners): run for run in whole if is_in_scope(run, None, winners)}
    # These are grouped by baseline, so a seed that two run-sets have must count once.
    return [*{run.run_fp: run for run in _reported(listed)[0]}.values()]


def _reported(listed: Mapping[ListedRun, RunDir]) -> tuple[list[RunDir], list[RunDir]]:
    """Return the reported runs in one world of each condition, and the other seeds of these."""
    left_out = report(listed).left_out
    shown = in_one_world_each([run for entry, run in listed.items() if entry not in left_out])
    arms = {*map(arm_of, shown)}
    return shown, [listed[run] for run, why in left_out.items() if why == SWEPT and run.arm in arms]


def tuned_points(folder: Path, run_set: str, registry: Experiments) -> dict[str, Point | None]:
    """Return the winner of each baseline with a grid; None if today's grid hasn't been run."""
    winners = Winners(folder)
    return {each.baseline: winners.point_of(each.key) for each in registry.searches(run_set)}


def _written(folder: Path, run_set: str, registry: Experiments) -> dict[str, Condition]:
    points = tuned_points(folder, run_set, registry)
    resolved = registry.resolve(run_set, tuned={name: each or {} for name, each in points.items()})
    untuned = {name for name, point in points.items() if point is None}
    conditions = (each.condition for each in resolved)
    return {each.baseline: each for each in conditions if each.baseline not in untuned}


@dataclass(frozen=True, slots=True)
class Own:
    """The runs of an experiment.

    runs: the newest run for each (baseline, seed).
    others: for each baseline, the newest run with that name but another condition.
    written: for each baseline, its condition in experiments.yaml, at the winner of its tuning. A
        baseline that has yet to be tuned has neither that nor runs.
    swept: the seeds that only a sweep has run, of baselines that also have runs of the experiment's
        own. They aren't among `runs`.
    """

    runs: dict[tuple[str, int], RunDir]
    others: dict[str, RunDir]
    written: dict[str, Condition]
    swept: dict[tuple[str, int], RunDir] = field(default_factory=dict)


def own(
    folder: Path, run_set: str, registry: Experiments | None = None, world: World = "sim"
) -> Own:
    """Find the runs of an experiment.

    registry: experiments.yaml.

    Raises ConfigError if the experiment can't be resolved.
    """
    token = run_set.replace("_", "-")
    known = registry is not None and token in registry.run_sets
    written = _written(folder, token, registry) if registry is not None and known else {}
    named = [
        run
        for run in _finished_or_saved(folder, world, written.values())
        if run.name is not None and run.name.run_set == token and is_whole(run)
    ]
    wanted = {
        name: (condition_fp(condition), seedless_fp(condition))
        for name, condition in written.items()
    }
    winners = Winners(folder)
    # Algorithms that were given as classes share one `baseline`, so they go by a table's names.
    name_of = attrgetter("condition.baseline" if known else "condition.name")
    if not known:
        present = (run for run in named if not winners.has_replaced(run))
        wanted = {name_of(run): arm_of(run).condition for run in present}
    its = [run for run in named if wanted.get(name_of(run)) == arm_of(run).condition]
    its = [run for run in its if _may_show(run, written.get(name_of(run)))]
    others = {name_of(run): run for run in named if run not in its}
    shown, swept = (
        {(name_of(run), run.condition.seed): run for run in runs}
        for runs in _reported({list_run(run, winners): run for run in its})
    )
    return Own(shown, others, written, swept)
