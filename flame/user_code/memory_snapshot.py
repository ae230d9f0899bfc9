"""Gives the user's variables their values back, after flame has stopped the code half-way.

Code may set a flag and then save a file. If the flag stayed, the run would never save that file.
Objects get their contents back in place, so a script's references to them stay valid. A second
import would repeat what the first has done, such as wrapping a function of torch.
"""

import logging
import os
import random
import sys
from argparse import Namespace
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import count, islice
from types import CellType, FunctionType, MemberDescriptorType, SimpleNamespace
from typing import Any

import numpy as np

from flame.user_code.code_copy import running_code, running_copies
from flame.user_code.module_search import SCRIPTS

MOST_OBJECTS, MOST_ITEMS, MOST_SIZE, MOST_BYTES = 20_000, 1024, 1 << 16, 16 << 20
"""The limits that keep data out: the objects in all, those that are followed in one container, the
size of a container or an array, and the bytes of all arrays.
"""
_PLAIN = (int, float, bool, str, bytes, type(None))
_NAMESPACES = (SimpleNamespace, Namespace)
_OF_TORCH = ("torch.nn.", "torch.optim.")


class MemorySnapshot:
    """Of the running code's modules and script, and of what these and the policies refer to."""

    def __init__(self, policies: Iterable[object]) -> None:
        code, copies = running_code(), running_copies()
        self._modules = {*code.modules, *SCRIPTS, *(each.__module__ for each in copies.values())}
        self._not_imported = code.modules.keys() - sys.modules.keys()
        self._handlers = {logger: [*logger.handlers] for logger in self._loggers()}
        self._undo: list[Callable[[], object]] = [partial(os.chdir, os.getcwd())]
        if torch := sys.modules.get("torch"):
            self._undo.append(partial(torch.set_grad_enabled, torch.is_grad_enabled()))
        self._room, self._figures = MOST_BYTES, _open_figures()
        spaces = [vars(sys.modules[name]) for name in code.modules if sys.modules.get(name)]
        waiting, seen = deque([*policies, *copies.values(), *spaces]), dict[int, Any]()
        while waiting and len(seen) < MOST_OBJECTS:
            if type(value := waiting.popleft()) not in _PLAIN and id(value) not in seen:
                seen[id(value)] = value
                with suppress(Exception):  # such as an empty cell, or a tensor on a GPU
                    waiting.extend(self._note(value))
                    waiting.extend(self._note_attributes(value))

    def restore(self) -> None:
        for undo in self._undo:
            with suppress(Exception):  # what can't be set, the code hasn't changed either
                undo()
        for number in _open_figures() - self._figures:
            sys.modules["matplotlib.pyplot"].close(number)
        for name in self._not_imported:
            sys.modules.pop(name, None)
        for logger in self._loggers():  # code often adds its file only `if not logger.handlers`
            logger.handlers = self._handlers.get(logger, [])

    def _loggers(self) -> Iterator[logging.Logger]:
        """Leave out those of libraries, which may get their handlers at a late import."""
        for name, logger in [("", logging.root), *logging.root.manager.loggerDict.items()]:
            package = name.partition(".")[0]
            is_users = {name, package} & self._modules or package not in sys.modules
            if is_users and isinstance(logger, logging.Logger):
                yield logger

    def _note(self, value: Any) -> Iterator[Any]:
        """Note how a value gets its contents back, and yield those that have contents too."""
        kind, later = type(value), self._undo.append
        if issubclass(kind, dict | list | set | deque) and len(value) > MOST_SIZE:
            return
        if issubclass(kind, dict):
            later(partial(_set_all, value, saved := _items(value), kind.__setitem__, kind.pop))
            yield from islice((saved[key] for key in saved if key != "__builtins__"), MOST_ITEMS)
        elif issubclass(kind, list | set | deque):
            later(partial(_refill, value, [*value]))
            yield from islice(value, MOST_ITEMS)
        elif issubclass(kind, tuple):
            yield from value[:MOST_ITEMS]
        elif issubclass(kind, type) and value.__module__ in self._modules:
            later(partial(_set_all, value, _items(vars(value)), type.__setattr__, type.__delattr__))
            yield from (each for name, each in vars(value).items() if not name.startswith("__"))
            yield from value.__bases__
        elif kind is FunctionType and value.__module__ in self._modules:
            yield from (vars(value), value.__defaults__, value.__kwdefaults__, value.__closure__)
            if value.__globals__.get("__name__") in self._modules:  # not those of a decorator
                yield value.__globals__
        elif kind is CellType:
            later(partial(setattr, value, "cell_contents", value.cell_contents))
            yield value.cell_contents
        elif kind in (staticmethod, classmethod):
            yield value.__wrapped__
        else:
            if kind.__name__ == "Parameter":
                later(partial(setattr, value, "grad", value.grad))
            self._undo += filter(None, [self._undo_for_array(value) or _undo_for_state(value)])

    def _note_attributes(self, value: Any) -> Iterator[Any]:
        kind = type(value)
        is_of_torch = any(base.__module__.startswith(_OF_TORCH) for base in kind.__mro__)
        if kind.__module__ in self._modules or kind in _NAMESPACES or is_of_torch:
            yield from (kind, getattr(value, "__dict__", None))
            for slot in (each for base in kind.__mro__ for each in vars(base).values()):
                if type(slot) is MemberDescriptorType:
                    self._undo.append(partial(slot.__set__, value, slot.__get__(value)))
                    yield slot.__get__(value)

    def _undo_for_array(self, value: Any) -> Callable[[], object] | None:
        torch = sys.modules.get("torch")
        if torch and type(value) in (torch.Tensor, torch.nn.Parameter):
            value = value.detach().numpy()
        if type(value) is not np.ndarray or value.size > MOST_SIZE or value.nbytes > self._room:
            return None
        self._room -= value.nbytes
        return partial(np.copyto, value, value.copy())


def _open_figures() -> set[int]:
    pyplot = sys.modules.get("matplotlib.pyplot")
    return {*pyplot.get_fignums()} if pyplot else set()


def _undo_for_state(value: Any) -> Callable[[], object] | None:
    """Of generators of random numbers, and of functions with a cache."""
    kind, torch = type(value), sys.modules.get("torch")
    if kind is np.random.Generator:
        return partial(setattr, value.bit_generator, "state", value.bit_generator.state)
    if kind is np.random.RandomState or (torch and kind is torch.Generator):
        return partial(value.set_state, value.get_state())
    if kind is random.Random:
        return partial(value.setstate, value.getstate())
    if hasattr(kind, "cache_info"):
        misses = value.cache_info().misses
        return lambda: value.cache_info().misses == misses or value.cache_clear()
    return None


def _items(mapping: Any) -> dict[Any, Any]:
    """A counter can't be set back, so an equal one takes its place."""
    items = dict(mapping)
    for key, value in islice(items.items(), MOST_ITEMS):
        if type(value) is count:
            items[key] = count(*map(int, repr(value).removeprefix("count(")[:-1].split(",")))
    return items


def _set_all(
    owner: Any, saved: dict[Any, Any], put: Callable[..., Any], remove: Callable[..., Any]
) -> None:
    now = vars(owner) if isinstance(owner, type) else owner
    for key in now.keys() - saved.keys():
        remove(owner, key)
    for key, value in saved.items():
        if key not in now or now[key] is not value:
            put(owner, key, value)


def _refill(container: Any, items: list[Any]) -> None:
    container.clear()
    (container.update if isinstance(container, set) else container.extend)(items)
