"""Refuses an object in a setting if a run couldn't restore it from the values that it stores."""

from collections.abc import Iterator, Mapping
from dataclasses import fields, is_dataclass
from typing import Any

from pydantic import BaseModel, ValidationError

from flame.errors import Misfit
from flame.policies.policy import Frozen


def check_classes(policy: BaseModel) -> None:
    """Raise ValueError if an object in a setting would come back with another class or value."""
    given = dict(_parts_of(dict(policy), type(policy).__name__))
    if not given:
        return
    stored = policy.model_dump_json(warnings=False, exclude={"type", "source"})
    try:
        again = type(policy).model_validate_json(stored, by_name=True)
    except ValidationError:
        return  # then no other condition can be taken for it
    for place, read in _parts_of(dict(again), type(policy).__name__):
        first = given.get(place, read)
        if isinstance(first, type) and first.__name__ != getattr(read, "__name__", None):
            name = first.__name__
            raise Misfit(
                f"`{place}` is a `{name}`, but a run stores only its values, and would restore"
                " another class from them",
                "annotate the setting with the union of its classes, and give each a field such as"
                f' `kind: Literal["{name}"] = "{name}"`',
            )
        if first != read and repr(first) != repr(read):  # NaN doesn't equal itself
            raise Misfit(
                f"`{place}` would have another value when a run is resumed or repeated",
                "don't exclude this field, and let its validators accept their own results"
                " unchanged",
            )


def _parts_of(value: Any, place: str, *, is_in_model: bool = False) -> Iterator[tuple[str, Any]]:
    """Yield the class of each plain model and dataclass, and the values in the models."""
    if isinstance(value, Frozen | type):
        return
    if isinstance(value, BaseModel):
        yield place, value.__pydantic_generic_metadata__["origin"] or type(value)
        value, is_in_model = dict(value), True
    elif is_dataclass(value):
        yield place, type(value)
        value = {each.name: getattr(value, each.name, None) for each in fields(value)}
    elif isinstance(value, list | tuple):
        value = dict(enumerate(value))
    if isinstance(value, Mapping):
        for key, entry in value.items():
            yield from _parts_of(entry, f"{place}.{key}", is_in_model=is_in_model)
    elif is_in_model:
        yield place, value
