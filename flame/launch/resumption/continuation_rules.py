"""What an earlier run keeps when it goes on, and how it may differ from a new one."""

from flame.config.condition import Condition
from flame.config.stop_rules import StopRules
from flame.config.world import World
from flame.store.rundir import RunDir

OTHER_RULES = "may have other results than a new run"
LIMITS = ("cycles", "rounds", "accepts", "runtime_s")
EXTENDABLE = ("COMPLETED", "DID_NOT_CONVERGE", "INTERRUPTED", "WALL_CEILING")


def stops_later(short: StopRules, long: StopRules) -> bool:
    """Whether a run under `long` goes as one under `short` does, until that ends."""
    if _early_ends(short) != _early_ends(long):
        return False
    limits = [(getattr(short, name), getattr(long, name)) for name in LIMITS]
    never_sooner = all(new is None or (old is not None and new >= old) for old, new in limits)
    return never_sooner and any(old != new for old, new in limits)


def _early_ends(stop: StopRules) -> tuple[object, ...]:
    """A stored run's rule isn't loaded, so only its settings count. Fingerprints have its code."""
    rule = stop.model_dump(mode="json")["rule"] or {}
    return stop.target, stop.stall, stop.rule_reads, rule | {"source": None}


def with_stop(condition: Condition, stop: StopRules) -> Condition:
    """Return the condition with other limits. It keeps its `stop.rule`, and so that rule's code."""
    stop = stop.model_copy(update={"rule": condition.stop.rule})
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


def other_precision(run: RunDir, asked: World) -> str | None:
    """Say if a run has multiplied its matrices with another precision than a new one would."""
    had, has = (world.matmul_precision or "highest" for world in (run.world, asked))
    return None if had == has else f"was computed with the matmul precision `{had}`, not `{has}`"
