"""What a script's class can run or hold, although none of its functions names it.

Its digest (`cell_digests`) adds these at its end, and only if it hasn't met them.
"""

from collections.abc import Iterator
from dataclasses import is_dataclass
from enum import Enum
from typing import Any, TypeAliasType, get_args, get_origin, is_typeddict

from pydantic import BaseModel

from flame.system.annotated import annotations_of, evaluated


def declared_by(kind: type) -> Iterator[Any]:
    """Yield its metaclass, the types of its fields, and functions behind decorators."""
    yield type(kind)
    if issubclass(kind, BaseModel):
        yield from _types_in([field.annotation for field in kind.model_fields.values()], set())
    elif is_dataclass(kind) or is_typeddict(kind) or issubclass(kind, tuple):
        yield from _types_in([*annotations_of(kind).values()], set())
    for name, member in sorted(vars(kind).items()):
        if name.startswith("__") or issubclass(kind, Enum):
            for part in ("fget", "fset", "func", "__wrapped__"):
                if hasattr(type(member), "__get__") and (inner := getattr(member, part, None)):
                    yield inner


def validation_of(kind: type) -> tuple[Any, ...] | None:
    """Return how a plain pydantic model converts values. flame's own store the converted ones."""
    if not issubclass(kind, BaseModel) or any(_is_of_flame(base) for base in kind.__mro__):
        return None
    fields = kind.model_fields.items()
    return kind.model_config, *((name, its.annotation, its.metadata) for name, its in fields)


def _is_of_flame(kind: type) -> bool:
    return kind.__module__.startswith("flame.")


def _types_in(annotation: Any, aliases: set[TypeAliasType]) -> Iterator[type]:
    if type(annotation) is TypeAliasType:
        if annotation not in aliases:
            yield from _types_in(evaluated(annotation), aliases | {annotation})
    elif type(annotation) is list:
        for each in annotation:
            yield from _types_in(each, aliases)
    elif origin := get_origin(annotation):
        yield from _types_in([origin, *get_args(annotation)], aliases)
    elif isinstance(annotation, type):
        yield annotation
