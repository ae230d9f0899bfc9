"""Finds problems that prevent a run, each with its remedy.

Some can't be ignored: missing data, a machine that is too slow, no broker. Others are only
warnings, such as a commit rule that may never apply, and `--force` ignores them. Errors within a
condition are found earlier, when it is created. Those that need no look at the machine are in
`checks`, which `flame.run` uses too.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from shutil import disk_usage

from flame.config.condition import Condition
from flame.config.experiments import Resolved
from flame.config.world import World
from flame.folders import nearest_existing, why_not_writable
from flame.launch.folder.leftover_processes import RunProcesses
from flame.launch.preflight.checks.condition_and_world import (
    broker_issues,
    errors_of_condition,
    errors_of_world,
    objections,
)
from flame.launch.preflight.estimates.measurements import (
    LearnerFacts,
    MachineResources,
    place_processes,
)
from flame.launch.preflight.estimates.real_time_feasibility import fit, fitting_factor
from flame.launch.preflight.issue import Issue, cannot, unwise
from flame.launch.preflight.placement import crowded_gpus
from flame.launch.preflight.run_plan import RunPlan
from flame.policies.plugins import is_external

ROOM = 64 << 20
"""Minimum of free disk space, in bytes."""


def issues(
    plan: RunPlan,
    measured: Mapping[str, LearnerFacts],
    machine: MachineResources,
    alive: Sequence[RunProcesses],
) -> list[Issue]:
    """Return all problems, the blocking ones first."""
    found = [*_strays(alive), *_folder(plan.runs)]
    found += _each_once(
        {
            name: _baseline(resolved, measured[name], plan, machine)
            for name, resolved in plan.baselines.items()
        }
    )
    if plan.real is not None:
        found += broker_issues(plan.real, plan.conditions)
    found += _memory(machine)
    return sorted(found, key=lambda issue: not issue.blocking)


def _each_once(by_baseline: Mapping[str, Iterable[Issue]]) -> Iterator[Issue]:
    """Join the problems that differ only in the baseline with whose name they begin."""
    concerned: dict[Issue, dict[str, None]] = {}
    for name, found in by_baseline.items():
        for issue in found:
            nameless = replace(issue, what=issue.what.removeprefix(f"{name}: "))
            names = concerned.setdefault(nameless, {})
            if nameless != issue:
                names[name] = None
    for issue, names in concerned.items():
        yield replace(issue, what=f"{', '.join(names)}: {issue.what}") if names else issue


def _strays(alive: Sequence[RunProcesses]) -> Iterator[Issue]:
    for each in alive:
        if each.stray:
            yield cannot(
                f"{each.run.name} left processes behind: {', '.join(map(str, each.others))}",
                "add `--clean` to end them",
            )


def _folder(runs: Path) -> Iterator[Issue]:
    fault = why_not_writable(runs, "--runs")
    if fault is not None:
        yield cannot(fault.what, fault.hint)
    elif (free := disk_usage(nearest_existing(runs)).free) < ROOM:
        yield cannot(
            f"`--runs {runs}`: {free >> 20} MiB are free on this disk",
            f"free at least {ROOM >> 20} MiB, or use another disk",
        )


def _baseline(
    resolved: Resolved, measured: LearnerFacts, plan: RunPlan, machine: MachineResources
) -> Iterator[Issue]:
    condition = resolved.condition
    who = f"{condition.name}: "
    if measured.fault is not None:
        yield cannot(who + measured.fault.what, measured.fault.hint)
    for world in plan.worlds:
        yield from (cannot(error.what, error.hint) for error in errors_of_world(condition, world))
        for error in errors_of_condition(condition, world):
            yield cannot(who + error.what, error.hint)
    yield from objections(condition, resolved.changed)
    if (
        plan.real is not None
        and plan.real.wait
        and condition.tier == "exact"
        and measured.has_estimates
        and not is_external(condition.system_model)  # its times aren't known yet
    ):
        yield from _fits(condition, measured, plan.real, machine)
    if plan.real is not None and measured.device_bytes:
        needs = measured.device_bytes, measured.server_bytes
        yield from crowded_gpus(*place_processes(condition, plan.real), *needs)


def _fits(
    condition: Condition, measured: LearnerFacts, world: World, machine: MachineResources
) -> Iterator[Issue]:
    found = fit(condition, measured, world.workers, machine.cores, world.remote)
    if not found.ok:
        factor = fitting_factor(condition, measured, world.workers, machine.cores, world.remote)
        slower = f"use `--delay-factor {factor:g}`, " if factor else ""
        yield cannot(
            f"{condition.baseline}: this machine is too slow for the modelled delays: {found} (one"
            f" unit of work takes {measured.unit_s:.3g} s)",
            f"{slower}lower C, or use more workers on more cores; `--no-wait` compares the results"
            " without waiting for the delays",
        )


def _memory(machine: MachineResources) -> Iterator[Issue]:
    if machine.needed > machine.available:
        yield cannot(
            f"about {machine.needed >> 20} MiB of memory are needed, but only"
            f" {machine.available >> 20} MiB are free",
            "lower `--workers` or `--pool`, or free some memory",
        )
    elif machine.needed + machine.held > machine.available:
        yield unwise(
            f"up to {machine.needed + machine.held >> 20} MiB of memory may be needed, for uploads"
            f" of long bins and the weights of all clients, but only {machine.available >> 20} MiB"
            " are free",
            "lower the cap of `commit`, K or N, or free some memory",
        )
