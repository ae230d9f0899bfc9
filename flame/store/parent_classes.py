"""The built-in parents of users' classes, which a run stores since readers load no such class."""

from collections.abc import Mapping
from typing import Any, NotRequired, TypedDict

from pydantic import ValidationError

from flame.config.condition import Condition
from flame.methods.algorithm import Algorithm
from flame.methods.baselines.personal import Personal
from flame.policies.class_ancestry import acting_class, own_members, parent_of
from flame.policies.plugins import outside


class Lineage(TypedDict):
    """type: of the parent. settings, members: the class's own. is_alike: it changes nothing."""

    type: str
    settings: list[str]
    members: list[str]
    is_alike: bool
    personal_layers: NotRequired[bool]
    """As `declares_personal_layers` has it. Runs before 0.16 have only the members' names."""


def declares_personal_layers(policy: object) -> bool:
    """Whether it is a method whose server never gets some layers of the clients' models."""
    if isinstance(policy, Algorithm):  # a user's setting or helper may have this name
        return policy.personal_layers is True and bool(policy.has_personal_models)
    return isinstance(policy, Personal)


def lineages_of(condition: Condition) -> dict[str, Lineage]:
    """Return those of the user's classes that have a built-in parent, by their `type`."""
    return {
        policy.type: Lineage(
            type=parent.model_fields["type"].default,
            settings=sorted(kind.model_fields.keys() - parent.model_fields.keys()),
            members=sorted(own_members(kind)),
            is_alike=acting_class(kind) is parent,
            personal_layers=declares_personal_layers(policy),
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
