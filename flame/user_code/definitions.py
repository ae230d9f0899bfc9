"""What the names of a module stand for, which its source doesn't always show.

An import may choose between two functions, and a script may replace or wrap one. So each function,
class and module of the user counts by its place, and by some numbers that are bound to it. Texts
are left out, since they may be keys, and so is a decorator's own state, such as a timer.

The names of these values end in a part in `<>`. They count only if both sides have them: releases
up to 0.15 have none, and unused functions come and go. No other process can be given them. It only
has to find the same `<place>`, since a notebook may choose another `def` than its workers.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partialmethod
from types import FunctionType, ModuleType
from typing import Any

from flame.user_code.counted_code import number_among_namesakes
from flame.user_code.module_search import SCRIPTS, Module, is_own, is_users


def definitions_of(owner: Any, module: Module, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in [*getattr(owner, "__dict__", {}).items()]:
        parts = dict[str, Any]()
        with suppress(Exception):  # such as a lazy module, whose attributes may raise anything
            parts |= () if name.startswith(("@", "__annotate")) else _parts(value, module)
        plain = (key for key in parts if key == "place" or type(parts[key]) in (bool, int, float))
        yield from ((f"{prefix}{name}.<{key}>", parts[key]) for key in plain)
        if issubclass(type(value), type) and parts.get("place") == f"{module.name}.{prefix}{name}":
            yield from definitions_of(value, module, f"{prefix}{name}.")


def _parts(value: Any, module: Module) -> Iterator[tuple[str, Any]]:
    if issubclass(kind := type(value), ModuleType) and is_users(value.__name__):
        yield "place", value.__name__
    elif issubclass(kind, type) and is_own(value):
        yield "place", f"{value.__module__}.{value.__qualname__}"
        private = vars(value).get("__private_attributes__", {})
        yield from ((name, each.default) for name, each in private.items())
    elif kind is partialmethod:
        yield from (("place", "partialmethod"), *value.keywords.items())
    elif kind in (FunctionType, staticmethod, classmethod):
        home, inside = getattr(value, "__globals__", {}).get("__name__") or "builtins", {}
        if type(inner := getattr(value, "__wrapped__", value)) is FunctionType and inner != value:
            yield from (inside := dict(_parts(inner, module))).items()
            yield from ((f"default {at}", it) for at, it in enumerate(inner.__defaults__ or ()))
        if home in SCRIPTS or is_users(home):
            yield "place", f"{home}.{value.__code__.co_qualname} {inside.get('place', '')}".strip()
        if home in SCRIPTS:
            cells = (each.cell_contents for each in value.__closure__ or ())
            yield from zip(value.__code__.co_freevars, cells, strict=True)
        elif home == module.name and inner is value:
            name, line = value.__code__.co_qualname, value.__code__.co_firstlineno
            yield "def", number_among_namesakes(name, line, module.source)
