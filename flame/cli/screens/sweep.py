"""`flame sweep`: makes every missing run of a sweep, and prints a table of all.

Existing runs are found by their fingerprint. A run that has ended isn't repeated, whatever its
verdict; an interrupted one is resumed. So a sweep can be interrupted at any time. Runs that another
process is making are skipped.
"""

import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from rich.console import Console

from flame.cli.consoles import BAD, REFUSED, WELL, say, table
from flame.cli.screens.making import Made, MakingFlags, make_runs
from flame.cli.screens.sweep_results import best_points, different_hosts, read_scores, rows
from flame.config.experiments import load
from flame.config.files.sweeps import check_apart
from flame.config.free import freed
from flame.config.wording.words import is_in_rounds
from flame.config.world import RAY, World
from flame.errors import ConfigError
from flame.launch.preflight.estimates.holding import memory_of_run
from flame.launch.preflight.findings import Findings
from flame.launch.preflight.flags import ONLY_REAL, ONLY_SIM, worlds
from flame.launch.results.live.following import VARIABLE as LOG
from flame.launch.sweeping.arms import Arm, find, plans_of
from flame.launch.sweeping.crew import Crew, End, Place
from flame.launch.sweeping.on_ray import Cluster
from flame.launch.sweeping.places import Processes
from flame.launch.sweeping.reuse import drop_outdated
from flame.launch.ui import Ui
from flame.runtime.compute.cluster import check_device
from flame.runtime.compute.learner import device_for
from flame.system.long_loops import track
from flame.telemetry.rundir import GOOD


def world_of(mode: str | None, given: Mapping[str, Any], *, free: bool) -> World:
    """Return the world for the flags of a sweep; those that are None weren't given.

    Raises ConfigError for a flag that is invalid, or has no effect.
    """
    mode, executor = mode or ("real" if free else "sim"), given["executor"]
    if executor is not None and not re.fullmatch(RAY, executor):
        raise ConfigError(
            f"`--executor {executor}`: a sweep can only run on a Ray cluster",
            "use `ray` or `ray://HOST`, or remove it",
        )
    if executor is not None and os.environ.get(LOG):
        raise ConfigError("a sweep on Ray can't log live", f"remove `--log`, or unset ${LOG}")
    if free and mode == "sim":
        raise ConfigError(
            "`--free` takes its times from real devices, and `--mode sim` has none",
            "remove one of them",
        )
    typed = {name: value for name, value in given.items() if value is not None}
    for name in typed.keys() & (ONLY_REAL if mode == "sim" else ONLY_SIM):
        raise ConfigError(
            f"`--{name.replace('_', '-')} {typed[name]}` has no effect with `--mode {mode}`",
            "remove it, or change `--mode`",
        )
    return worlds(mode, typed)[0]


def _drop_runs_on_other_data(made: list[Arm], world: World, runs: Path) -> None:
    """Each host of a cluster reads its own copy of the data."""
    finished = [arm for arm in made if arm.done is not None]
    drop_outdated(finished, world, runs)
    for arm in finished:
        if arm.done is None:
            say(
                f"warning: `{arm.outdated}` is left out, because its host has other data or weights"
                " than this one; copy them there, and repeat the sweep"
            )


def sweep(
    name: str,
    experiments: Path | None,
    runs: Path,
    jobs: int | None,
    asked: World,
    out: Console,
    err: Console,
    *,
    free: bool = False,
    dry_run: bool = False,
    force: bool = False,
    rerun_outdated: bool = False,
) -> int:
    """Run what is missing and print the table. The exit code is 1 if a run is missing or ended
    badly.

    asked: how the runs are carried out. Its `executor` is a Ray cluster, which gets whole runs.
    free: leave out the modelled delays.

    Raises ConfigError.
    """
    if asked.kind == "real" and jobs not in (None, 1):
        raise ConfigError("real runs would disturb each other's timing", "remove `--jobs`")
    arms = [Arm(point, each) for point, each in load(experiments).swept(name)]
    if free:
        arms = [
            Arm(arm.point, replace(arm.resolved, condition=freed(arm.condition))) for arm in arms
        ]
        check_apart(f"sweeps.{name}", [(arm.point, arm.condition) for arm in arms])
    what = "real runs" if asked.kind == "real" else "simulations"
    flags = MakingFlags(yes=True, dry_run=dry_run, force=force, rerun_outdated=rerun_outdated)
    stopped = make_missing(arms, asked, runs, jobs, flags, err, what) is Made.REFUSED_BY_CHECK
    if stopped and not dry_run:
        return REFUSED
    scored = read_scores(arms)
    if asked.executor is not None and (hosts := different_hosts(scored)):
        say(f"warning: the hosts differ ({hosts}), so the last bits of a run depend on its host")
    titles = ("point", "baseline", "n", "verdicts", "commits", "score", "sustained")
    out.print(
        table(
            out,
            titles,
            list(rows(arms, scored)),
            ("commits", "verdicts", "sustained"),
            titles[4:],
            folded="point",
            shown={"commits": "rounds"} if all(is_in_rounds(arm.condition) for arm in arms) else {},
        )
    )
    if dry_run:
        return REFUSED if stopped else WELL
    for line in best_points(arms, scored):
        out.print(line, soft_wrap=True)
    return WELL if all(arm.well for arm in arms) else BAD


def make_missing(
    arms: Sequence[Arm],
    asked: World,
    runs: Path,
    jobs: int | None,
    flags: MakingFlags,
    err: Console,
    what: str,
) -> Made:
    """Check and make the runs that the arms lack, and give each arm its finished run.

    what: the word for these runs.
    """
    is_on_ray = re.fullmatch(RAY, asked.executor or "") is not None
    executor = None if is_on_ray else asked.executor
    world = asked.model_copy(update={"executor": executor, "gpus": 0.0, "pool": 0})
    for arm in arms:
        arm.rerun_outdated = flags.rerun_outdated
    find(arms, world, runs)
    for note in (notes := drop_outdated(arms, world, runs)):
        say(f"note: {note}")
    waiting = [arm for arm in arms if arm.free]
    err.print(f"{len(arms)} {what}: {_describe_counts(arms)}")

    def carry_out(found: Findings) -> bool:
        make_arms(waiting, world, runs, _place(waiting, asked, found, jobs), set(notes))
        find(arms, world, runs)
        if is_on_ray:
            _drop_runs_on_other_data(waiting, world, runs)
        return all(arm.well for arm in waiting)

    return make_runs(plans_of(waiting, world, runs), flags, err, carry_out) if waiting else Made.ALL


def _place(arms: Sequence[Arm], asked: World, found: Findings, jobs: int | None) -> Place:
    if asked.executor is None or not re.fullmatch(RAY, asked.executor):
        return Processes(jobs or found.at_once, gpus=found.gpus, runs=len(arms))
    for device in {device_for(arm.condition, asked.device) for arm in arms}:
        check_device(asked.executor, device, asked.gpus)
    return Cluster(asked.executor, memory_of_run(found.machine), jobs, asked.gpus)


def make_arms(arms: Sequence[Arm], world: World, runs: Path, place: Place, notes: set[str]) -> None:
    """Run the arms, and print a line for each. notes: those that were printed."""

    def make(arm: Arm) -> End:
        find([arm], world, runs)  # again, as another sweep may have run it
        if arm.free:
            return crew.run(arm.job(world, runs), _Notes(arm, notes))
        return "is being run by another process" if arm.going else "has already been run"

    crew = Crew(place, lambda text: say(f"{text}; repeat the command to continue"))
    ends = track(crew.carry_out(arms, make), "running", len(arms))
    for count, (arm, end) in enumerate(ends, 1):
        say(f"[{count}/{len(arms)}] {arm}: {_describe_end(end)}")


class _Notes(Ui):
    """Prints the notes of a run. A warning, which most runs would repeat, is printed once."""

    def __init__(self, arm: Arm, printed: set[str]) -> None:
        self._arm, self._printed = arm, printed

    def noted(self, text: str) -> None:
        is_warning = text.startswith("warning:")
        if text not in self._printed:
            say(f"{self._arm}: {text}" if is_warning else f"note: {self._arm}: {text}")
        if is_warning:
            self._printed.add(text)


def _describe_end(end: End) -> str:
    if isinstance(end, str):
        return end
    reason = end.reason.partition("\n")[0]
    return end.verdict if end.verdict in GOOD else f"{end.verdict}: {reason} ({end.path.name})"


def _describe_counts(arms: Sequence[Arm]) -> str:
    """Return a summary, such as `8 done, 0 to resume, 2 to start`."""
    done, free = sum(arm.done is not None for arm in arms), sum(arm.free for arm in arms)
    begun = sum(arm.free and arm.begun is not None for arm in arms)
    elsewhere = len(arms) - done - free
    others = (
        f", {elsewhere} {'is' if elsewhere == 1 else 'are'} being run by another process"
        if elsewhere
        else ""
    )
    return f"{done} done, {begun} to resume, {free - begun} to start{others}"
