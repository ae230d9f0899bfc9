"""Decides which runs are seeds of one arm, and which can stand for another.

An *arm* is one configuration with all its seeds. Every command that reuses, shows or removes runs
asks these functions:

    is_whole      A run counts only if it went from its start to one of its stop rules.
    arm_of        Runs are seeds of one arm if they share their condition and `world_settings`.
    can_serve     A run spares a new one if it has the same bits and at least as much telemetry.
    repeat_of     A newer run makes an older one needless only if it can replace it in all of these.

`identity` decides whether a run's data and code are still today's, and `reported_runs` which runs
are shown.

`--latency`, `--faults` and `--no-wait` make another arm, and in arrival order so do `--workers`,
`--remote` and `--broker`. To be reused, a run also needs the same `draw` and `--allow-rounding`.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Any, NamedTuple, get_args

import orjson

from flame.config.world import World
from flame.errors import ComparisonWarning, TelemetryError
from flame.store.rundir import CUT_SHORT, RunDir
from flame.system.warning import warn_user

OF_AN_ARM = ("latency", "faults", "unplanned", "wait")
"""Runs of one condition belong to different arms if their worlds differ in these fields."""
OF_THE_TESTBED = ("broker", "workers", "remote")
"""These fields of the world separate arms only in real runs whose updates count as they arrive."""
LIKE_A_SEED = ("draw", "allow_rounding")
"""These fields of the world change only a run's bits, so the seeds of an arm may differ in them."""
LEVELS = get_args(World.model_fields["level"].annotation)
"""The levels of telemetry, from the most detailed one to the least."""


class ArmKey(NamedTuple):
    """The key that all seeds of an arm share. world: their `world_settings` as text."""

    condition_fp: str
    seedless_fp: str
    kind: str
    world: str

    @property
    def condition(self) -> tuple[str, str]:
        return self.condition_fp, self.seedless_fp


def is_finished(run: RunDir) -> bool:
    """Whether one of its stop rules has ended the run. Raises TelemetryError."""
    verdict = run.verdict
    return verdict is not None and verdict.verdict not in CUT_SHORT


def is_whole(run: RunDir) -> bool:
    """Whether the run is finished and isn't a fork, and its settings can be read."""
    try:
        run.condition, run.world  # noqa: B018
        return is_finished(run) and run.parent is None
    except TelemetryError:
        return False


def world_settings(run: RunDir) -> dict[str, Any]:
    """Return the settings of a run's world that can change its results, as `world.latency`."""
    return _settings(run.world, run.condition.tier)


def is_plain(run: RunDir) -> bool:
    """Whether a run's world has the default in every setting that can change its results."""
    return world_settings(run) == _settings(World(kind=run.world.kind), run.condition.tier)


def arm_of(run: RunDir) -> ArmKey:
    world = orjson.dumps(world_settings(run)).decode()
    return ArmKey(run.condition_fp, run.seedless_fp, run.world.kind, world)


def in_one_world_each(runs: Sequence[RunDir]) -> list[RunDir]:
    """Keep each condition's runs of one world: the default one, or else its newest run's."""
    chosen: dict[tuple[str, str], ArmKey] = {}
    for run in sorted(runs, key=lambda run: (is_plain(run), run.label)):
        arm = arm_of(run)
        chosen[arm.condition] = arm
    return [run for run in runs if arm_of(run) in chosen.values()]


def can_serve(run: RunDir, asked: World) -> bool:
    """Whether a stored run, once finished, can be reused for its condition in the asked world."""
    tier = run.condition.tier
    has_same_bits = _of_the_bits(run.world, tier) == _of_the_bits(asked, tier)
    has_telemetry = LEVELS.index(run.world.level) <= LEVELS.index(asked.level)
    return has_same_bits and has_telemetry and run.parent is None


def repeat_of(run: RunDir) -> Hashable:
    """Return the settings of the world that a run must share with another to replace it.

    Raises TelemetryError.
    """
    world = run.world
    bits = orjson.dumps(_of_the_bits(world, run.condition.tier))
    stored = world.level, world.journal, world.blob_space, world.checkpoint, world.client_models_gb
    return bits, stored, world.device, world.twin_of, run.parent


def warn_of_other_worlds(runs: Iterable[RunDir]) -> None:
    """Warn if runs that are compared were made in worlds that can give different results."""
    first_of: dict[str, RunDir] = {}
    for run in runs:
        first = first_of.setdefault(run.world.kind, run)
        one, other = world_settings(first), world_settings(run)
        if names := [name for name in one | other if one.get(name) != other.get(name)]:
            warn_user(
                f"`{first.label}` and `{run.label}` differ in `{'`, `'.join(names)}`, so their"
                " results can't be compared; make both with the same flags",
                ComparisonWarning,
            )
            return


def _settings(world: World, tier: str) -> dict[str, Any]:
    follows_testbed = world.decides_order(tier)
    names = {*OF_AN_ARM, *(OF_THE_TESTBED if follows_testbed else ())}
    changed = world.model_dump(mode="json", include=names, exclude_defaults=True)
    always = {"workers": world.workers} if follows_testbed else {}
    return {f"world.{name}": value for name, value in sorted((changed | always).items())}


def _of_the_bits(world: World, tier: str) -> dict[str, Any]:
    return _settings(world, tier) | {name: getattr(world, name) for name in ("kind", *LIKE_A_SEED)}
