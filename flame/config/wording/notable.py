"""The settings of a condition that its baseline's name and the defaults don't imply."""

from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel

from flame.config.baselines import shipped_baselines
from flame.config.checks.differences import flatten
from flame.config.condition import Condition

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
