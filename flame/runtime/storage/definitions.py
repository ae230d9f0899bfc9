"""Digests of the classes in a pickle, which tell whether it still means what it meant.

Pickle restores attributes without asking the class. If the class has gained an attribute, or uses
one differently, the object loads without an error and is wrong. Digests are made from the code in
memory, because the files may be replaced while a run goes on. Comments, docstrings and line numbers
don't count.
"""

import pickle
import re
import sys
from collections.abc import Iterator, Mapping
from functools import cache, reduce
from hashlib import blake2b
from importlib import import_module
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any, BinaryIO

from pydantic import BaseModel

from flame.system.annotated import annotations_of

LIBRARIES = sys.stdlib_module_names | {"numpy", "pydantic", "torch"}
"""These read their own older pickles."""


class RecordingPickler(pickle.Pickler):
    """Pickles, and collects the digest of each class and function that the pickle names."""

    def __init__(self, file: BinaryIO) -> None:
        super().__init__(file, pickle.HIGHEST_PROTOCOL)
        self.definitions: dict[str, str] = {}

    def reducer_override(self, value: Any) -> Any:
        """Called for each object that isn't a number, a string or a plain container."""
        if isinstance(value, (type, FunctionType)):
            self.record(value)
        return NotImplemented

    def record(self, value: type | FunctionType) -> None:
        """Add a class or function that gives the pickled data their meaning."""
        if not _is_library(value):
            self.definitions[f"{value.__module__}:{value.__qualname__}"] = _digest(value)


def first_changed(definitions: Mapping[str, str]) -> str | None:
    """Return the name of a class or function that has changed or is gone; None if none has."""
    for where, digest in definitions.items():
        module, _, name = where.partition(":")
        try:
            found = reduce(getattr, name.split("."), import_module(module))
        except ImportError, AttributeError:
            return name
        if _digest(found) != digest:
            return name
    return None


def _is_library(value: Any) -> bool:
    return str(value.__module__).partition(".")[0] in LIBRARIES


@cache
def _digest(value: Any) -> str:
    parts = _of_class(value) if isinstance(value, type) else _of_member(value)
    return blake2b(re.sub(r" at 0x\w+", "", repr([*parts])).encode(), digest_size=8).hexdigest()


def _of_class(kind: type) -> Iterator[Any]:
    if issubclass(kind, BaseModel):  # settings are immutable, and their meaning is public
        yield sorted(kind.model_fields), sorted(kind.__private_attributes__)
        return
    for base in kind.__mro__:
        if not _is_library(base):
            yield annotations_of(base), vars(base).get("__slots__")
            for name, member in sorted(vars(base).items()):
                yield from ((name, part) for part in _of_member(member))


def _of_member(member: Any) -> Iterator[Any]:
    """Yield the code of a function, also if it is a property or has a decorator."""
    if isinstance(member, FunctionType):
        yield _of_constant(_as_written(member.__code__), member.__doc__)
    for name in ("fget", "fset", "func", "__wrapped__"):
        if isinstance(inner := getattr(member, name, None), FunctionType):
            yield from _of_member(inner)


def _as_written(code: CodeType) -> CodeType:
    """pytest rewrites the asserts of its own process, but not those of a run's other processes."""
    if "@pytest_ar" not in code.co_names:
        return code
    file = code.co_filename
    waiting = [compile(Path(file).read_bytes(), file, "exec", dont_inherit=True)]
    while waiting:
        found = waiting.pop()
        if (found.co_qualname, found.co_firstlineno) == (code.co_qualname, code.co_firstlineno):
            return found
        waiting += [inner for inner in found.co_consts if isinstance(inner, CodeType)]
    return code


def _of_constant(value: Any, docstring: str | None = None) -> Any:
    if isinstance(value, CodeType):
        constants = [_of_constant(each) for each in value.co_consts if each != docstring]
        return value.co_code, value.co_names, constants
    return sorted(map(repr, value)) if isinstance(value, frozenset) else value
