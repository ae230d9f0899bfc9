"""Describes a condition in words: for titles, and by its notable settings."""

from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel

from flame.config.baselines import shipped_baselines
from flame.config.checks.differences import flatten
from flame.config.condition import Condition
from flame.methods.algorithm import Scheduler
from flame.policies.plugins import UnloadedPolicy
from flame.tasks import Images, Text


def describe(condition: Condition) -> str:
    """Return text such as `fwdllm on toy, seed 1, 10 clients, rounds of 5`."""
    return f"{condition.name} on {', '.join(describe_parts(condition))}"


def describe_parts(condition: Condition) -> tuple[str, ...]:
    """Return parts such as `toy`, `seed 1`, `10 clients`, `rounds of 5`."""
    is_unknown = isinstance(condition.sizes, UnloadedPolicy)  # only its code has the later sizes
    sizes = [condition.start] if is_unknown else condition.possible_sizes
    goals, slots = (sorted(values) for values in zip(*sizes, strict=True))
    slots = [min(each, condition.clients) for each in slots]
    when = " at first" if is_unknown else ""
    kind = "asynchronous rounds" if condition.loop == "async" else "rounds"
    return (
        condition.task.data if isinstance(condition.task, Images | Text) else condition.task.type,
        f"seed {condition.seed}",
        f"{condition.clients} clients",
        kind if may_schedule(condition) else f"{kind} of {_range(goals)}{when}",
        *([] if slots == goals else [f"{_range(slots)} at work{when}"]),
    )


def may_schedule(condition: Condition) -> bool:
    """A scheduler sizes its rounds itself. Of a stored one, only its default `refill` tells."""
    if not isinstance(condition.method, UnloadedPolicy):
        return isinstance(condition.method, Scheduler)
    return condition.refill == "at_arrival"


def _range(values: list[int]) -> str:
    return str(values[0]) if values[0] == values[-1] else f"{values[0]} to {values[-1]}"


# ---- The settings of a condition that its baseline's name and the defaults don't imply.


ALWAYS = ("partition.alpha", "method.lr", "method.epochs", "method.steps", "method.batch_size")
"""Every paper states them, so they are notable even at their defaults."""


def notable_settings(condition: Condition) -> dict[str, Any]:
    """Return them by their flat names, such as `partition.alpha`."""
    implied = dict(flatten(shipped_baselines().get(condition.baseline, {})))
    changed = tuple(_changed(condition, None, ""))
    notable = {}
    for name, value in flatten(condition.model_dump(mode="json")):
        written = implied.get(name, implied.get(name.removesuffix(".type"), ...))
        is_own = f"{name}.type.".startswith(changed) if written is ... else value != written
        if is_own or (name in ALWAYS and value is not None):
            notable[name] = value
    return notable


def _changed(value: Any, default: Any, place: str) -> Iterator[str]:
    """Yield the names of what differs from its default, each with a dot at its end."""
    if value == default:
        return
    if place == "commit.":  # its rules are named by their types
        yield "commit.type."
        for rule in value:
            yield from _changed(rule, None, f"commit.{rule.type}.")
        return
    if not isinstance(value, BaseModel):
        yield place
        return
    is_same_type = type(value) is type(default)
    if not is_same_type:
        yield f"{place}type."
    for name, field in type(value).model_fields.items():
        usual = field.get_default(call_default_factory=True, validated_data=vars(value))
        inner = getattr(default, name) if is_same_type else usual
        yield from _changed(getattr(value, name), inner, f"{place}{name}.")
    # The options of an optimizer and the settings of a plug-in that isn't loaded aren't fields.
    yield from (f"{place}{name}." for name in value.model_extra or () if name != "source")
