"""Where an algorithm can keep something between its calls, and whether that has changed.

These places are its attributes, those of its classes, and the global variables that its methods
name. State in any other place shows only in results that differ when they are computed twice.
So does a change through `.data`, or one deep inside a large container.
"""

from collections import deque
from collections.abc import Collection, Iterator
from functools import lru_cache
from inspect import unwrap
from types import CodeType, FunctionType, SimpleNamespace
from typing import Any
from zlib import crc32

import numpy as np
from torch import Tensor, nn
from torch.optim import Optimizer

from flame.methods.local_sgd import LocalSgd
from flame.policies.plugins import is_built_in
from flame.user_code.module_search import SCRIPTS, is_users
from flame.user_code.syntax_trees import nested_codes

DEPTH, FOLLOWED, LISTED, SAMPLED = 4, 32, 4096, 1024
"""How deep a value is looked into; the most items of a container that are looked into, and whose
identity is compared; the most values of an array that are read.
"""


class HiddenState:
    """What a user's class adds to `Algorithm`.

    methods: its functions, by name. names: the attributes and globals that these mention.
    """

    def __init__(self, kind: type) -> None:
        self._classes = [
            base for base in kind.__mro__ if not (is_built_in(base) or base in LocalSgd.__mro__)
        ]
        self.methods: dict[str, FunctionType] = {}
        self.names: set[str] = set()
        self._globals: dict[str, dict[str, Any]] = {}
        for base in reversed(self._classes):
            for name, value in vars(base).items():
                if isinstance(value, FunctionType | staticmethod | classmethod):
                    self._add(name, unwrap(value))  # type: ignore[arg-type]

    def _add(self, name: str, function: Any) -> None:
        if isinstance(function, FunctionType):
            names = [*_names_in(function.__code__)]
            self.methods[name] = function
            self.names.update(names)
            space = function.__globals__
            self._globals |= {each: space for each in names if each in space}

    def names_beside(self, skipped: Collection[str]) -> set[str]:
        """Return the names that its functions mention, apart from these functions."""
        others = (each for name, each in self.methods.items() if name not in skipped)
        return {name for each in others for name in _names_in(each.__code__)}

    def values(self, algorithm: Any) -> Iterator[tuple[str, Any]]:
        """Yield all that could keep something between calls, named as a message names it."""
        for name, value in (vars(algorithm) | (algorithm.__pydantic_private__ or {})).items():
            yield f"`self.{name}`", value
        for kind in self._classes:
            for name, value in vars(kind).items():
                if name in self.names and not name.startswith("__"):
                    yield f"`{kind.__name__}.{name}`", value
        for name, space in self._globals.items():
            yield f"the global `{name}`", space.get(name)


reach_of = lru_cache(maxsize=4)(HiddenState)


def _names_in(code: CodeType) -> Iterator[str]:
    return (name for each in (code, *nested_codes(code)) for name in each.co_names)


def mark(value: Any, held: list[Any], depth: int = DEPTH) -> Any:
    """Return what differs once a value has changed. It reads no more than a few thousand items.

    held: gets the objects whose identity is compared, so that no other takes their address.
    """
    if isinstance(value, int | float | str | bytes | None):
        return (value,)  # in a tuple, NaN equals itself
    held.append(value)
    if isinstance(value, Tensor):
        return id(value), None if value.is_inference() else value._version
    if isinstance(value, np.ndarray):
        return id(value), crc32(value.flat[:: value.size // SAMPLED + 1].tobytes())
    items = _items(value) if depth else ()
    if len(items) > LISTED:
        return id(value), len(items)
    if len(items) > FOLLOWED:
        held.extend(items)
        return id(value), [id(item) for item in items]
    return id(value), [mark(item, held, depth - 1) for item in items]


def _items(value: Any) -> Any:
    """Return what a value holds. An object of a library, such as a logger, isn't looked into."""
    if isinstance(value, list | tuple | set | deque):
        return value
    if isinstance(value, dict):
        return value.values()
    if isinstance(value, nn.Module):
        return [*value.parameters()]
    if isinstance(value, Optimizer):
        return value.state.values()
    if isinstance(value, SimpleNamespace) or _is_users(type(value).__module__):
        return getattr(value, "__dict__", {}).values()
    return ()


@lru_cache(maxsize=1024)
def _is_users(module: str) -> bool:
    return module in SCRIPTS or is_users(module)
