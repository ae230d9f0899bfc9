"""What the names of a module stand for, which its source doesn't always show.

An import may choose between two functions, and a script may replace or wrap one. So each function,
class and module of the user counts by its place, and by some numbers that are bound to it. Texts
are left out, since they may be keys, and so is a decorator's own state, such as a timer. A function
of the script also counts by its code and by the variables that it reads.

The names of these values end in a part in `<>`. They count only if both sides have them: releases
up to 0.15 have none, and unused functions come and go. Another process only has to have the same
`<place>`, since a notebook may choose another `def` than its workers.
"""

import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from contextvars import ContextVar
from enum import Enum
from functools import partial, partialmethod, reduce
from importlib import import_module
from io import BytesIO, TextIOWrapper
from pkgutil import resolve_name
from types import CellType, CodeType, FunctionType, ModuleType
from typing import Any

import cloudpickle

from flame.system.annotations import with_quoted_annotations
from flame.user_code.counted_code import number_among_namesakes
from flame.user_code.module_search import SCRIPTS, Module, is_own, is_users
from flame.user_code.value_digests import is_importable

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
    elif kind in (FunctionType, staticmethod, classmethod):
        home, inside = getattr(value, "__globals__", {}).get("__name__") or "builtins", {}
        if type(inner := getattr(value, "__wrapped__", value)) is FunctionType and inner != value:
            yield from (inside := dict(_parts(inner, module))).items()
            yield from ((f"default {at}", it) for at, it in enumerate(inner.__defaults__ or ()))
        if home in SCRIPTS or is_users(home):
            yield "place", f"{home}.{value.__code__.co_qualname} {inside.get('place', '')}".strip()
        if home in SCRIPTS:
            yield "code", with_quoted_annotations(value)  # no name leads to a copy
        elif home == module.name and inner is value:
            name, line = value.__code__.co_qualname, value.__code__.co_firstlineno
            yield "def", number_among_namesakes(name, line, module.source)


def named_definitions(module: str, names: Iterable[str]) -> Iterator[tuple[str, Any]]:
    """Yield what the names with a `PLACE` stand for now."""
    for name in (each.removesuffix(PLACE) for each in names if each.endswith(PLACE)):
        *classes, last = name.split(".")
        with suppress(KeyError, AttributeError):  # the run has deleted it
            yield name, vars(reduce(getattr, classes, sys.modules[module]))[last]


def dump_definitions(texts: Mapping[str, Iterable[str]]) -> bytes:
    """Pickle them by module and name, for a process that has only the imports.

    They share one pickle, since two wrappers may share a variable.
    """
    found = {}
    for module, names in texts.items():
        for name, value in named_definitions(module, names):
            with suppress(Exception):  # a process that needs it says so
                _Pickler(BytesIO(), [value]).dump(value)
                found[module, name] = value
    _Pickler(file := BytesIO(), found.values()).dump(found)
    return file.getvalue()


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """A wrapper has the name of the function that it holds. So only the latter goes by name."""

    def __init__(self, file: BytesIO, outermost: Iterable[Any]) -> None:
        super().__init__(file)
        self._outermost = {*map(id, outermost)}

    def reducer_override(self, value: Any) -> Any:
        if type(value) is partialmethod:  # its own pickle can't be loaded
            return partial(partialmethod, **value.keywords), (value.func, *value.args)
        if type(value) is TextIOWrapper and not value.readable():
            if value.mode == "a":
                return open, (os.path.abspath(value.name), "a", 1, value.encoding)
            return resolve_name, ("sys:stdout",)  # the script would overwrite what others add
        if type(value) is not FunctionType or value in (resolve_name, _function_in):
            return super().reducer_override(value)
        if (home := value.__globals__.get("__name__", "")) in SCRIPTS:
            return super().reducer_override(with_quoted_annotations(value))
        if is_importable(value) and not (id(value) in self._outermost and value.__closure__):
            return resolve_name, (f"{value.__module__}:{value.__qualname__}",)
        _, (code, *_, cells), (members, slots), *rest = super().reducer_override(
            with_quoted_annotations(value)
        )
        return _function_in, (home, code, cells), (members, slots | {"__globals__": {}}), *rest


def _function_in(module: str, code: CodeType, cells: tuple[CellType, ...] | None) -> FunctionType:
    """cloudpickle would give it a copy of its module's variables."""
    return FunctionType(code, vars(import_module(module)), closure=cells)
