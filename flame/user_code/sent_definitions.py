"""Gives the functions and classes that a script has put into modules to a real run's processes.

These have only the imports. So a function goes by name only if that name still leads to it, and
else by value. A subclass may take its base's name, so all are loaded before any is set. They are
never stored, since they may hold keys.
"""

import os
import pickle
import sys
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from functools import cache, partial, partialmethod
from importlib import import_module
from io import BytesIO, TextIOWrapper
from numbers import Number
from pkgutil import resolve_name
from types import CodeType, FunctionType, NoneType
from typing import Any

import cloudpickle

from flame.system.annotations import with_quoted_annotations
from flame.user_code.definitions import PLACE, named_definitions
from flame.user_code.module_search import SCRIPTS, is_own
from flame.user_code.value_digests import is_cached_function, is_importable, is_of_script

Definitions = dict[tuple[str, str], Any]
"""By module and name."""
_UNCHANGING = (NoneType, Number, str, bytes, tuple, type, FunctionType)


def dump_definitions(texts: Mapping[str, Iterable[str]]) -> bytes:
    """texts: the names of each module's values. All share a pickle, since two may share a list."""
    shared = {
        id(value): f"{module}:{name}"
        for module in texts
        for name, value in getattr(sys.modules.get(module), "__dict__", {}).items()
        if not issubclass(type(value), _UNCHANGING)
    }
    found = Definitions()
    for module, names in texts.items():
        for name, value in named_definitions(module, names):
            shared.pop(id(value), None)
            with suppress(Exception):  # a process that needs it says so
                _Pickler(BytesIO(), [value], shared).dump(value)
                found[module, name] = value
    _Pickler(file := BytesIO(), found.values(), shared).dump(found)
    return file.getvalue()


def load_definitions(pickled: bytes, lacking: Collection[str]) -> Definitions:
    """Return the definitions for those values that this process lacks."""
    sent: Definitions = _Unpickler(BytesIO(pickled)).load()
    lost = {
        at: value
        for at, value in sent.items()
        if ".".join(at) + PLACE in lacking or (".".join(at) in lacking and is_of_script(value))
    }
    # An import may have decorated it. Then this process has it under another name.
    homes = {id(value): ":".join(at) for at, value in sent.items() if at not in lost}
    return {at: resolve_name(homes[id(it)]) if id(it) in homes else it for at, it in lost.items()}


class _Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """shared: by their ids, the names of the modules' objects, which a run may change."""

    def __init__(self, file: BytesIO, outermost: Iterable[Any], shared: Mapping[int, str]) -> None:
        super().__init__(file)
        self._outermost, self._shared = {*map(id, outermost)}, shared

    def persistent_id(self, value: Any) -> str | None:
        return self._shared.get(id(value))

    def reducer_override(self, value: Any) -> Any:
        if type(value) is FunctionType and value is not _function_in:
            return self._reduce_function(value)
        if isinstance(value, type) and is_own(value) and is_importable(value):
            resolve_name(name := _name_of(value))  # or it would stop the loading of all others
            return resolve_name, (name,)
        if is_cached_function(value):
            return cache, (value.__wrapped__,)
        if type(value) is partialmethod:  # its own pickle can't be loaded
            return partial(partialmethod, **value.keywords), (value.func, *value.args)
        if type(value) is TextIOWrapper and value.writable():
            if "a" in value.mode:
                return open, (os.path.abspath(value.name), value.mode, 1, value.encoding)
            return resolve_name, ("sys:stdout",)  # the script would overwrite what others add
        return super().reducer_override(value)

    def _reduce_function(self, value: FunctionType) -> Any:
        if (home := value.__globals__.get("__name__", "")) in SCRIPTS:
            return super().reducer_override(with_quoted_annotations(value))
        if _has_its_name(value) and not (id(value) in self._outermost and value.__closure__):
            return NotImplemented if value is resolve_name else (resolve_name, (_name_of(value),))
        reduced = super().reducer_override(with_quoted_annotations(value))
        _, (code, *_, cells), (members, slots), *rest = reduced
        arguments = home, code, code.co_filename, cells
        return _function_in, arguments, (members, slots | {"__globals__": {}}), *rest


class _Unpickler(pickle.Unpickler):
    def persistent_load(self, name: str) -> Any:
        return resolve_name(name)


def _name_of(definition: Any) -> str:
    return f"{definition.__module__}:{definition.__qualname__}"


def _has_its_name(function: FunctionType) -> bool:
    with suppress(AttributeError, ImportError, ValueError):
        return resolve_name(_name_of(function)) is function
    return False


def _function_in(module: str, code: CodeType, file: str, cells: Any) -> FunctionType:
    """cloudpickle would give it a copy of its module's variables, and forget its file."""
    return FunctionType(code.replace(co_filename=file), vars(import_module(module)), closure=cells)
