"""Refuses a setting whose class a run would forget, since it stores only the values."""

from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from typing import Any

from pydantic import BaseModel, ValidationError

from flame.policies.policy import Frozen


def check_classes(policy: BaseModel) -> None:
    """Raise ValueError if an object in a setting would be read again as one of another class."""
    given = dict(_classes_in(dict(policy), type(policy).__name__))
    if not given:
        return
    stored = policy.model_dump_json(warnings=False, exclude={"type", "source"})
    try:
        again = type(policy).model_validate_json(stored)
    except ValidationError:
        return  # then no other condition can be taken for it
    for place, read in _classes_in(dict(again), type(policy).__name__):
        if given.get(place, read).__name__ != read.__name__:
            name = given[place].__name__
            raise ValueError(
                f"`{place}` is a `{name}`, but a run stores only its values, which mean a"
                f" `{read.__name__}`; annotate the setting with the union of its classes, and give"
                f' each a field such as `kind: Literal["{name}"] = "{name}"`'
            )


def _classes_in(value: Any, place: str) -> Iterator[tuple[str, type]]:
    if isinstance(value, Frozen | type):
        return
    if isinstance(value, BaseModel):
        yield place, type(value)
        value = dict(value)
    elif is_dataclass(value):
        yield place, type(value)
        value = {each.name: getattr(value, each.name, None) for each in fields(value)}
    elif isinstance(value, list | tuple):
        value = dict(enumerate(value))
    for key, entry in value.items() if isinstance(value, Mapping) else ():
        yield from _classes_in(entry, f"{place}.{key}")
