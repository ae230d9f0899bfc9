"""What the names of a module stand for, which its source doesn't always show.

An import may choose between two functions, and a script may replace or wrap one. So each function,
class and module of the user counts by its place, and by some numbers that are bound to it. Texts
are left out, since they may be keys, and so is a decorator's own state, such as a timer. A function
of the script also counts by its code and by the variables that it reads.

The names of these values end in a part in `<>`. They count only if both sides have them: releases
up to 0.15 have none, and unused functions come and go. Another process only has to have the same
`<place>`, since a notebook may choose another `def` than its workers.
"""

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from contextvars import ContextVar
from enum import Enum
from functools import partial, partialmethod, reduce
from types import CellType, FunctionType, ModuleType
from typing import Any

from flame.user_code.counted_code import number_among_namesakes
from flame.user_code.module_search import SCRIPTS, Module, is_own, is_users
from flame.user_code.script_settings import SEED

PLACE = ".<place>"


def definitions_of(owner: Any, module: Module, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in [*getattr(owner, "__dict__", {}).items()]:
        parts = dict[str, Any]()
        with suppress(Exception):  # such as a lazy module, whose attributes may raise anything
            parts |= () if name.startswith(("@", "__annotate")) else _parts(value, module)
        for key, part in parts.items():
            if key in ("place", "code") or type(part) in (bool, int, float):
                yield f"{prefix}{name}.<{key}>", part
        if issubclass(type(value), type) and parts.get("place") == f"{module.name}.{prefix}{name}":
            yield from definitions_of(value, module, f"{prefix}{name}.")


def _parts(value: Any, module: Module) -> Iterator[tuple[str, Any]]:
    if issubclass(kind := type(value), ModuleType) and is_users(value.__name__):
        yield "place", value.__name__
    elif issubclass(kind, type) and is_own(value):
        yield "place", f"{value.__module__}.{value.__qualname__}"
        private = vars(value).get("__private_attributes__", {})
        yield from ((name, each.default) for name, each in private.items())
        members = value if issubclass(value, Enum) else ()
        yield from ((f"member {each.name}", each.value) for each in members)
    elif kind is ContextVar:
        yield "value", value.get(None)
    elif kind in (partial, partialmethod):
        yield from (("place", kind.__name__), ("code", [value.args, value.keywords]))
    elif kind is property:
        yield from _parts(value.fget, module)
    elif kind in (FunctionType, staticmethod, classmethod):
        home, inside = getattr(value, "__globals__", {}).get("__name__") or "builtins", {}
        if type(inner := getattr(value, "__wrapped__", value)) is FunctionType and inner != value:
            yield from (inside := dict(_parts(inner, module))).items()
            yield from ((f"default {at}", it) for at, it in enumerate(inner.__defaults__ or ()))
        if home in SCRIPTS or is_users(home):
            yield "place", f"{home}.{value.__code__.co_qualname} {inside.get('place', '')}".strip()
        # A library's decorator. torch hooks an optimizer's `step` by itself, at the first use.
        elif kind is FunctionType and "place" in inside and not hasattr(value, "hooked"):
            yield "place", f"{home.partition('.')[0]} {inside['place']}"
        if home in SCRIPTS:
            yield from _code_and_seeds(value)
        elif home == module.name and inner is value:
            name, line = value.__code__.co_qualname, value.__code__.co_firstlineno
            yield "def", number_among_namesakes(name, line, module.source)


def _code_and_seeds(function: FunctionType) -> Iterator[tuple[str, Any]]:
    """Yield a copy, which no borrowed name leads to. A seed is apart, since it may be the run's."""
    code, variables = function.__code__, function.__globals__
    cells = dict(zip(code.co_freevars, function.__closure__ or (), strict=True))
    names = (name for name in (*code.co_names, *cells) if SEED in name.lower())
    read = {it: cells[it].cell_contents if it in cells else variables.get(it) for it in names}
    yield from (seeds := {name: it for name, it in read.items() if type(it) is int}).items()
    closure = tuple(CellType(None) if name in seeds else cell for name, cell in cells.items())
    copy = FunctionType(
        code, variables | dict.fromkeys(seeds), None, function.__defaults__, closure
    )
    copy.__kwdefaults__, copy.__dict__ = function.__kwdefaults__, vars(function)
    yield "code", copy


def named_definitions(module: str, names: Iterable[str]) -> Iterator[tuple[str, Any]]:
    """Yield what the names with a `PLACE` stand for now."""
    for name in (each.removesuffix(PLACE) for each in names if each.endswith(PLACE)):
        *classes, last = name.split(".")
        with suppress(KeyError, AttributeError):  # the run has deleted it
            yield name, vars(reduce(getattr, classes, sys.modules[module]))[last]
