"""Makes the runs that a command has planned: as a study, or as pairs."""

from collections.abc import Sequence
from dataclasses import replace

from rich.console import Console

from flame.cli import consoles
from flame.cli.screens import debugging
from flame.cli.screens.approving import (
    Made,
    MakingFlags,
    NotStarted,
    approve,
    check,
    has_breakpoints,
)
from flame.launch.preflight.plan import Plan
from flame.launch.preflight.preparing import sharing_trials

__all__ = ["Made", "MakingFlags", "make_runs"]


def make_runs(plans: Sequence[Plan], flags: MakingFlags, out: Console) -> Made:
    """Make the runs of some plans. After a plan whose runs didn't all end well, no other starts.

    out: for the closing tables.
    """
    from flame.cli.screens.batch import make_pairs
    from flame.cli.screens.study import RunsScreen
    from flame.launch.sweeping.arms import RunBatch

    if flags.rerun_outdated:
        plans = [replace(plan, resume=True, rerun_outdated=True) for plan in plans]
    if any(map(has_breakpoints, plans)):
        plans = [debugging.for_debugger(plan, consoles.err()) for plan in plans]
    if not any(plan.sim and plan.real for plan in plans):
        return RunsScreen(flags, out).finish([*map(RunBatch.of, plans)])
    [plan] = plans
    with sharing_trials():
        try:
            approve([check(plans, flags)], 2 * len(plan.resolved), flags)
        except NotStarted as refusal:
            return refusal.made
        return Made.ALL if make_pairs(plan, flags, out) else Made.NOT_ALL
