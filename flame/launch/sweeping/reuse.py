"""Checks that the finished runs were computed from today's values, data and frozen weights."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

from flame.config.world import World
from flame.errors import ConfigError, TelemetryError
from flame.launch.earlier import corrected_since, earlier_runs, other_precision, why_outdated
from flame.launch.preflight.preparing import origin_here, prepare, with_scripts_precision
from flame.launch.sweeping.arms import Arm, find
from flame.telemetry.origin import Shown, draws_of, notes_on_code

UNCHECKED = "counts as done, but its data can't be checked"


def drop_outdated(arms: Sequence[Arm], world: World, runs: Path) -> list[str]:
    """Let runs that had other inputs count as missing. Returns what the user should know."""
    said = check_inputs(arms, world)
    find([arm for arm in arms if arm.outdated], world, runs)
    kept = [Shown.of(arm.done) for arm in arms if arm.done is not None]
    return [*notes_on_code(kept), *_edits(arms, world, runs), *said]


def check_inputs(arms: Sequence[Arm], world: World) -> list[str]:
    """Note in each arm whether its run is `outdated`. Returns each finding once."""
    alike: dict[str, list[Arm]] = defaultdict(list)
    notes = Counter[str]()
    for arm in arms:
        if arm.done is not None:
            condition = arm.condition
            precision = other_precision(arm.done, with_scripts_precision(world))
            notes.update(filter(None, [corrected_since(arm.done, condition), precision]))
            alike[f"{draws_of(condition)} {condition.external}"].append(arm)
    for group in alike.values():
        try:
            _check(group, world, notes)
        except (ConfigError, TelemetryError) as error:
            why = getattr(error, "what", error)
            notes[f"{UNCHECKED}: {why}"] += len(group)
    return [
        f"{'one run' if count == 1 else f'each of {count} runs'} {what}"
        for what, count in notes.items()
    ]


def _edits(arms: Sequence[Arm], world: World, runs: Path) -> Iterator[str]:
    """Say which edit keeps earlier runs from counting, for one missing run of each baseline."""
    missing = {
        arm.condition.baseline: arm for arm in reversed(arms) if arm.free and not arm.outdated
    }
    for arm in missing.values():
        if arm.begun is None and arm.condition.external:
            earlier = earlier_runs(arm.condition, world, arm.resolved.run_set, runs)
            if (edits := earlier.edits(arm.condition)) is not None:
                yield edits


def _check(group: Sequence[Arm], world: World, notes: Counter[str]) -> None:
    """Load the data once for simulations that should have the same."""
    with prepare(group[0].condition, world) as prepared:
        here = origin_here(prepared.learner)
        for arm in group:
            assert arm.done is not None
            why = why_outdated(
                arm.done, here, prepared.learner.task.had_data, lambda text: notes.update([text])
            )
            if why is not None:
                arm.outdated = arm.done.label
                notes[f"is computed again, because {why}"] += 1
        prepared.leave_open()
