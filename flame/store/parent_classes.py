"""The built-in parents of users' classes, which a run stores since readers load no such class."""

from collections.abc import Mapping
from typing import Any, TypedDict

from pydantic import ValidationError

from flame.config.condition import Condition
from flame.policies.class_ancestry import acting_class, own_members, parent_of
from flame.policies.plugins import outside


class Lineage(TypedDict):
    """type: of the parent. settings, members: the class's own. is_alike: it changes nothing."""

    type: str
    settings: list[str]
    members: list[str]
    is_alike: bool


def lineages_of(condition: Condition) -> dict[str, Lineage]:
    """Return those of the user's classes that have a built-in parent, by their `type`."""
    return {
        policy.type: Lineage(
            type=parent.model_fields["type"].default,
            settings=sorted(kind.model_fields.keys() - parent.model_fields.keys()),
            members=sorted(own_members(kind)),
            is_alike=acting_class(kind) is parent,
        )
        for policy in outside(condition)
        if (parent := parent_of(kind := type(policy)))
    }


def with_parents(condition: Condition, lineages: Mapping[str, Lineage]) -> Condition:
    """Return a stored condition with the parents in place of these classes."""

    def replaced(value: Any) -> Any:
        if isinstance(value, list):
            return [*map(replaced, value)]
        if not isinstance(value, dict):
            return value
        inner = {name: replaced(each) for name, each in value.items()}
        if (lineage := lineages.get(str(inner.get("type")))) is None:
            return inner
        own = {"source", *lineage["settings"]}
        return {name: inner[name] for name in inner.keys() - own} | {"type": lineage["type"]}

    try:
        dump = condition.model_dump(mode="json") if lineages else None
        return Condition.stored(replaced(dump)) if dump else condition
    except ValidationError:  # a class may allow values that its parent doesn't
        return condition
