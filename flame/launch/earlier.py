"""Finds the earlier runs of a condition, so that nothing is computed twice.

A run counts if it has the condition's fingerprint, can serve in the world that is asked for
(`flame.telemetry.experiment`), and was computed from today's values, data and frozen weights
(`flame.telemetry.origin`). One that other code of flame made counts with a note, unless the user
has asked to make such runs again.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from flame.config.condition import Condition
from flame.config.fingerprint import condition_fp
from flame.config.plug_in_code import code_of, run_fps
from flame.config.stops import StopRules
from flame.config.world import World
from flame.errors import TelemetryError
from flame.launch.folder.clean import trace
from flame.launch.folder.listing import run_paths
from flame.runtime.books.checkpoint import NAME as CHECKPOINT
from flame.system.quoting import name_part
from flame.telemetry.experiment import can_serve, is_finished
from flame.telemetry.origin import (
    Origin,
    compare,
    corrections_between,
    edited_modules,
    flame_edits,
    legacy_settings,
    not_recorded,
    origin_of,
    other_values,
    settings_without_code,
)
from flame.telemetry.rundir import RunDir, RunName
from flame.user_code.values import IGNORES

LIMITS = ("cycles", "commits", "accepts", "runtime_s")
EXTENDABLE = ("COMPLETED", "DID_NOT_CONVERGE", "INTERRUPTED", "WALL_CEILING")


def stops_later(short: StopRules, long: StopRules) -> bool:
    """Whether a run under `long` goes as one under `short` does, until that ends."""
    if (short.target, short.stall) != (long.target, long.stall):
        return False
    limits = [(getattr(short, name), getattr(long, name)) for name in LIMITS]
    never_sooner = all(new is None or (old is not None and new >= old) for old, new in limits)
    return never_sooner and any(old != new for old, new in limits)


def with_stop(condition: Condition, stop: StopRules) -> Condition:
    return condition.model_copy(update={"stop": stop})


def continued_in(stored: World, asked: World) -> World:
    """Return the world of a run that goes on: its own, with the resources that are asked for."""
    resources = {"pool", "gpus", "pin"} | ({"device"} & asked.model_fields_set)
    if "stacked" not in (stored.executor, asked.executor):
        resources.add("executor")
    return stored.model_copy(update=asked.model_dump(include=resources))


def not_taken_over(continued: World, asked: World) -> str:
    """Name the settings that were asked for, but that a run can't change when it goes on."""
    given = [name for name in type(asked).model_fields if name in asked.model_fields_set]
    kept = [name for name in given if getattr(continued, name) != getattr(asked, name)]
    return ", ".join(f"`{name}: {getattr(continued, name)}`" for name in kept)


def corrected_since(run: RunDir, condition: Condition) -> str | None:
    """Say if a run is from before a correction that a new run of the condition would have."""
    found = corrections_between(legacy_settings(run.condition), legacy_settings(condition))
    return None if found is None else f"and a new one have {found}"


def other_precision(run: RunDir, asked: World) -> str | None:
    """Say if a run has multiplied its matrices with another precision than a new one would."""
    had, has = (world.matmul_precision or "highest" for world in (run.world, asked))
    return None if had == has else f"was computed with the matmul precision `{had}`, not `{has}`"


def changed_values(run: RunDir, here: Origin) -> str | None:
    """Name the values in the user's modules that have changed since a run, with the remedy."""
    values = other_values(origin_of(run), here)
    return values and f"{values}; if no run reads them, list them in `{IGNORES}` of their module"


def why_outdated(
    run: RunDir, here: Origin, had_data: Callable[[str], bool], note: Callable[[str], None]
) -> str | None:
    """Say why a run with the right fingerprint doesn't count. If it does, note what differs."""
    before = origin_of(run)
    differences = compare(before, here, had_data=had_data)
    if inputs := [*filter(None, [*differences.inputs, changed_values(run, here)])]:
        return f"it had {' and '.join(inputs)}"
    if differences.remarks:
        note(f"was computed on another kind of host ({'; '.join(differences.remarks)})")
    if (missing := not_recorded(run, before)) is not None:
        note(f"is of an earlier release, which didn't record {missing}")
    return None


@dataclass(slots=True, kw_only=True)
class Earlier:
    """The newest runs of each kind.

    done: it has ended. begun: it was interrupted. going: another process has it.
    shorter: all that stopped sooner. others: all with other settings or code.
    rerun_outdated: no run counts that other code of flame made.
    """

    rerun_outdated: bool = False
    done: RunDir | None = None
    begun: RunDir | None = None
    going: RunDir | None = None
    shorter: list[RunDir] = field(default_factory=list)
    others: list[RunDir] = field(default_factory=list)

    def may_use(self, run: RunDir, world: World) -> bool:
        return can_serve(run, world) and not (self.rerun_outdated and flame_edits(run))

    def add(self, run: RunDir, world: World) -> None:
        """Take a newer run of the condition."""
        if not self.may_use(run, world):
            if can_serve(run, world) and is_finished(run):  # outdated, but it hides the older ones
                self.done = self.begun = None
        elif is_finished(run):
            # An older one that went on would end as the older one, which tables don't show.
            self.done, self.begun = run, None
        elif trace(run.path).going:
            self.going = run
        elif (run.path / CHECKPOINT).exists():
            self.begun = run

    @property
    def furthest(self) -> RunDir | None:
        return max(reversed(self.shorter), key=_cycles, default=None)

    def edits(self, condition: Condition) -> str | None:
        """Name a run that has the settings of the condition, and the code in which it differs."""
        here = Origin(modules=code_of(condition).digests)
        for run in reversed(self.others) if here.modules else ():
            with suppress(TelemetryError):
                files = edited_modules(origin_of(run), here)
                if files and settings_without_code(run.condition) == settings_without_code(
                    condition
                ):
                    return f"`{run.label}` isn't kept: it had other code in {files}"
        return None


def _cycles(run: RunDir) -> int:
    return run.verdict.cycles if run.verdict else 0


def earlier_runs(
    condition: Condition, world: World, run_set: str, runs: Path, *, rerun_outdated: bool = False
) -> Earlier:
    """Look through the runs of a run-set."""
    found = Earlier(rerun_outdated=rerun_outdated)
    wanted, shared = run_fps(condition), condition_fp(condition)
    own_name = (name_part(run_set).replace("_", "-"), name_part(condition.baseline), condition.seed)
    for path in run_paths(runs):
        name = RunName.parse(path.name)
        if name is None or (name.run_set, name.baseline, name.seed) != own_name:
            continue
        with suppress(TelemetryError):
            run = RunDir(path)
            if run.run_fp in wanted:
                found.add(run, world)
            elif not found.may_use(run, world):
                continue
            # `condition_fp` has the stop rules, and spares a large sweep the reading of its runs.
            elif run.condition_fp != shared and _is_shorter(run, condition):
                found.shorter.append(run)
            else:
                found.others.append(run)
    return found


def _is_shorter(run: RunDir, condition: Condition) -> bool:
    verdict, stop = run.verdict, run.condition.stop
    if verdict is None or verdict.verdict not in EXTENDABLE or not verdict.cycles:
        return False
    return stops_later(stop, condition.stop) and run.run_fp in run_fps(with_stop(condition, stop))
