"""Which runs are the same experiment. Every command that reuses, shows or removes runs asks here.

    is_whole      only a run that went from its start to one of its stop rules counts; no fork does
    arm_of        runs are seeds of one arm if they share their condition and `world_settings`
    can_serve     a run spares a new one if it has the same bits and at least as much telemetry
    repeat_of     a newer run makes an older one needless only if it can replace it in all of these

Whether the data and the code of a run are still today's is the matter of `identity`,
and which runs are shown that of `flame.store.reported_runs`.

`--latency`, `--faults` and `--no-wait` make another arm, and in arrival order so do `--workers`,
`--remote` and `--broker`. To serve, a run also needs the same `draw` and `--allow-rounding`.
"""

from collections.abc import Hashable, Iterable, Sequence
from typing import Any, NamedTuple, get_args

import orjson

from flame.config.world import World
from flame.errors import ComparisonWarning, TelemetryError
from flame.store.rundir import CUT_SHORT, RunDir
from flame.system.warning import warn_user

OF_AN_ARM = ("latency", "faults", "unplanned", "wait")
"""Fields of the world that make another experiment of a condition."""
OF_THE_TESTBED = ("broker", "workers", "remote")
"""They do so too in a real run whose updates count as they arrive."""
LIKE_A_SEED = ("draw", "allow_rounding")
"""They change the bits but not the experiment, so the seeds of an arm may differ in them."""
LEVELS = get_args(World.model_fields["level"].annotation)
"""From the most telemetry to the least."""


class ArmKey(NamedTuple):
    """What all seeds of an arm share. world: their `world_settings` as text."""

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
    """Return what makes a run another experiment besides its condition, as `world.latency`."""
    return _settings(run.world, run.condition.tier)


def is_plain(run: RunDir) -> bool:
    """Whether the run is what its condition gives without any flag but `--mode`."""
    return world_settings(run) == _settings(World(kind=run.world.kind), run.condition.tier)


def arm_of(run: RunDir) -> ArmKey:
    world = orjson.dumps(world_settings(run)).decode()
    return ArmKey(run.condition_fp, run.seedless_fp, run.world.kind, world)


def in_one_world_each(runs: Sequence[RunDir]) -> list[RunDir]:
    """Keep one arm of each condition: the plain one, or else that of its newest run."""
    chosen: dict[tuple[str, str], ArmKey] = {}
    for run in sorted(runs, key=lambda run: (is_plain(run), run.label)):
        arm = arm_of(run)
        chosen[arm.condition] = arm
    return [run for run in runs if arm_of(run) in chosen.values()]


def can_serve(run: RunDir, asked: World) -> bool:
    """Whether the run, once it is finished, stands for one of its condition in the asked world."""
    tier = run.condition.tier
    has_same_bits = _of_the_bits(run.world, tier) == _of_the_bits(asked, tier)
    has_telemetry = LEVELS.index(run.world.level) <= LEVELS.index(asked.level)
    return has_same_bits and has_telemetry and run.parent is None


def repeat_of(run: RunDir) -> Hashable:
    """Return what repeats share besides their identity. Raises TelemetryError."""
    world = run.world
    bits = orjson.dumps(_of_the_bits(world, run.condition.tier))
    stored = world.level, world.journal, world.blob_space, world.checkpoint, world.client_models_gb
    return bits, stored, world.device, world.twin_of, run.parent


def warn_of_other_worlds(runs: Iterable[RunDir]) -> None:
    """Warn if runs that are shown as comparable have other `world_settings`."""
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
