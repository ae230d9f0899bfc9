"""What the names of a module stand for, which its source doesn't always show.

An import may choose between two functions, and a script may replace or wrap one. So each function,
class and module of the user counts by its place, and by the numbers and texts that are bound to it.

The names of these values end in a part in `<>`. They count only if both sides have them: releases
up to 0.15 have none, and unused functions come and go. No other process can be given them, and it
only has to find the same `<place>`, since the others may be counters or times.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import partialmethod
from types import FunctionType, ModuleType
from typing import Any

from flame.user_code.counted_code import numbered_name
from flame.user_code.module_search import SCRIPTS, Module, is_own, is_users


def definitions_of(owner: Any, module: Module, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in [*getattr(owner, "__dict__", {}).items()]:
        parts = {} if name.startswith(("@", "__annotate")) else dict(_parts(value, module))
        plain = (key for key in parts if type(parts[key]) in (bool, int, float, str))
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
        place = f"partial {dict(_parts(value.func, module)).get('place')}"
        yield from (("place", place), *value.keywords.items())
    elif kind in (FunctionType, staticmethod, classmethod):
        place = ""
        if type(inner := getattr(value, "__wrapped__", None)) is FunctionType:
            yield from (parts := dict(_parts(inner, module))).items()
            yield from ((f"default {at}", it) for at, it in enumerate(inner.__defaults__ or ()))
            place = parts.get("place", "")
        home = getattr(value, "__globals__", {}).get("__name__") or "builtins"
        if home in SCRIPTS or is_users(home):
            code = value.__code__
            name = numbered_name(code.co_qualname, code.co_firstlineno, module.source)
            yield "place", f"{place} {home}.{name}".strip()
            yield from ((name, it) for name, it in vars(value).items() if name[0] != "_")
            for name, cell in zip(code.co_freevars, value.__closure__ or (), strict=True):
                with suppress(ValueError):  # it is empty
                    yield name, cell.cell_contents
