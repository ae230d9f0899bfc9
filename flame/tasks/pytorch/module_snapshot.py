"""What a module holds beside the values of its parameters and buffers, to compare and put back.

That is its plain attributes, which tensors are registered under which names, and the contents of
lists, dicts, plain tensors, generators and the user's own objects among its attributes. All are put
back in place, so other references to them stay valid.
"""

import random
import sys
from collections import deque
from collections.abc import Collection, Iterator
from copy import deepcopy
from enum import Enum
from types import SimpleNamespace
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.utils.prune import BasePruningMethod
from torch.nn.utils.spectral_norm import SpectralNorm
from torch.nn.utils.weight_norm import WeightNorm

from flame.tasks.pytorch.nested_tensors import are_equal, inner_tensors, is_scripted, tensors

TORCH_OWN = frozenset(vars(nn.Module()))
"""Attributes of every module, such as `training` and its hooks."""
DEPTH, MOST_ITEMS, MOST_BYTES = 3, 256, 16 << 20
"""How far attributes are followed, and the largest container and tensor that is looked into."""
MISSING = object()


class Snapshot:
    """The attributes of a module as they are now."""

    def __init__(self, module: nn.Module) -> None:
        self._dicts: list[tuple[str, dict[str, Any]]] = []
        self._slots: dict[str, tuple[dict[str, Any], str, Any]] = {}
        self._contents: dict[str, tuple[Any, Any]] = {}
        self._seen: set[int] = set()
        for path, part in module.named_modules():
            if is_scripted(part):
                continue
            prefix = f"{path}." if path else ""
            for held in (vars(part), part._buffers, part._parameters):
                self._dicts.append((prefix, held))
                for key in [key for key in held if key not in TORCH_OWN]:
                    self._slots[prefix + key] = held, key, held[key]
                    if held is vars(part):
                        self._follow(prefix + key, held[key], DEPTH)

    def changed(self) -> dict[str, Any]:
        """Return the present value of each attribute that differs, by name."""
        self._add_new_attributes()
        found = {
            name: held.get(key)
            for name, (held, key, first) in self._slots.items()
            if not _is_same(held.get(key, MISSING), first)
        }
        for name, (value, first) in self._contents.items():
            if not _is_same(now := _contents_of(value), first):
                found[name] = now
        return found

    def moved_on(self, before: dict[str, Any], after: dict[str, Any]) -> list[str]:
        """Return the generators of random numbers that differ between two results of `changed`."""
        kinds = torch.Generator, np.random.RandomState, np.random.Generator, random.Random
        names = (name for name, (value, _) in self._contents.items() if isinstance(value, kinds))
        return [name for name in names if not _is_same(before.get(name), after.get(name))]

    def narrow(self, names: Collection[str]) -> None:
        """From now on watch only these attributes, and all plain numbers."""
        self._dicts = []
        self._contents = {name: pair for name, pair in self._contents.items() if name in names}
        self._slots = {
            name: (held, key, first)
            for name, (held, key, first) in self._slots.items()
            if name in names or isinstance(first, int | float)
        }

    def restore(self) -> list[str]:
        """Put everything back. Returns the names of the numbers that had other values."""
        self._add_new_attributes()
        numbers = []
        for name, (held, key, first) in self._slots.items():
            if (now := held.get(key, MISSING)) is first:
                continue
            if isinstance(first, int | float) and not _is_same(now, first):
                numbers.append(name)
            if first is MISSING:
                del held[key]
            else:
                held[key] = first
        for value, first in self._contents.values():
            _put_back(value, first)
        return numbers

    def _add_new_attributes(self) -> None:
        for prefix, held in self._dicts:
            for key in held.keys() - TORCH_OWN:
                self._slots.setdefault(prefix + key, (held, key, MISSING))

    def _follow(self, name: str, value: Any, depth: int) -> None:
        if id(value) in self._seen or not depth:
            return
        if _is_users_object(value):
            self._seen.add(id(value))
            value = vars(value)
        if (contents := _contents_of(value)) is not None:
            self._seen.add(id(value))
            self._contents[name] = value, contents
        if isinstance(value, dict | list | tuple) and len(value) <= MOST_ITEMS:
            for key, item in value.items() if isinstance(value, dict) else enumerate(value):
                self._follow(f"{name}.{key}", item, depth - 1)


def copy_to_host(module: nn.Module, shared: Collection[Tensor] = ()) -> nn.Module:
    """Return a copy on the CPU. Its weights go straight there, as a GPU may lack room for two."""
    return copy_module(module, shared, to_host=True).cpu()


def copy_module(
    module: nn.Module, shared: Collection[Tensor] = (), *, to_host: bool = False
) -> nn.Module:
    """Return a deep copy, also of a module that keeps results of its last forward pass.

    shared: tensors that aren't copied. to_host: whether ordinary weights are copied to the CPU.
    """
    kept = tensors([[*vars(part).values()] for part in module.modules()])
    detached = {id(value): value.detach().clone() for value in kept if not value.is_leaf}
    for weight in module.parameters() if to_host else ():
        is_ordinary = type(weight) is nn.Parameter or not issubclass(type(weight), nn.Parameter)
        if not weight.is_cpu and is_ordinary and inner_tensors(weight)[0] is weight:
            detached[id(weight)] = nn.Parameter(weight.detach().cpu(), weight.requires_grad)
    copy = deepcopy(module, detached | {id(each): each for each in shared})
    with torch.no_grad():  # these hooks derive a `weight`, which is that of the last pass
        for part in copy.modules():
            for hook in part._forward_pre_hooks.values():
                if isinstance(hook, WeightNorm | BasePruningMethod):
                    hook(part, ())
                elif isinstance(hook, SpectralNorm):
                    setattr(part, hook.name, hook.compute_weight(part, do_power_iteration=False))
    return copy


def _is_users_object(value: Any) -> bool:
    """Objects of libraries, such as loggers, are left alone."""
    if isinstance(value, SimpleNamespace):
        return True
    if isinstance(value, nn.Module | Tensor | type | Enum) or not hasattr(value, "__dict__"):
        return False
    origin = type(value).__module__
    file = str(getattr(sys.modules.get(origin), "__file__", ""))
    return origin.partition(".")[0] not in sys.stdlib_module_names and "-packages" not in file


def _contents_of(value: Any) -> Any:
    """Return a copy of what may change in place; None if nothing is watched."""
    if isinstance(value, list | deque):
        return list(value)
    if isinstance(value, dict):
        return dict(value)
    if isinstance(value, set):
        return set(value)
    if isinstance(value, np.ndarray) and value.nbytes <= MOST_BYTES and value.flags.writeable:
        return value.copy()
    if type(value) is Tensor and value.layout == torch.strided and not value.requires_grad:
        is_watched = value.nbytes <= MOST_BYTES and value.is_contiguous()
        return value.clone() if is_watched else None
    if isinstance(value, torch.Generator | np.random.RandomState):
        return value.get_state()
    if isinstance(value, np.random.Generator):
        return value.bit_generator.state
    return value.getstate() if type(value) is random.Random else None


def _put_back(value: Any, contents: Any) -> None:
    if isinstance(value, list | deque):
        value.clear()
        value.extend(contents)
    elif isinstance(value, dict | set):
        value.clear()
        value.update(contents)
    elif isinstance(value, np.ndarray):
        value[...] = contents
    elif isinstance(value, Tensor):
        value.data = contents.clone()
    elif isinstance(value, np.random.Generator):
        value.bit_generator.state = contents
    elif isinstance(value, random.Random):
        value.setstate(contents)
    else:
        value.set_state(contents)


def _is_same(one: Any, other: Any, depth: int = DEPTH) -> bool:
    if one is other:
        return True
    if isinstance(one, Tensor) and isinstance(other, Tensor):
        return are_equal(one, other)
    if type(one) is not type(other) or not depth:
        return False
    if isinstance(one, np.ndarray):
        return bool(one.shape == other.shape and one.tobytes() == other.tobytes())
    if isinstance(one, dict | list | tuple):
        return len(one) == len(other) and all(
            _is_same(item, twin, depth - 1) for item, twin in _pairs(one, other)
        )
    return isinstance(one, int | float | str | set | np.generic) and bool(one == other)


def _pairs(one: Any, other: Any) -> Iterator[tuple[Any, Any]]:
    if isinstance(one, dict):
        return ((item, other.get(key, MISSING)) for key, item in one.items())
    return zip(one, other, strict=True)
