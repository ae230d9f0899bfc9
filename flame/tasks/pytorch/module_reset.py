"""Puts a module back as it was, after code of a user has had it.

All clients of a process train the same module, one after the other. Its trainable weights and its
buffers are loaded for each of them. This restores the rest: hooks, attributes, replaced layers, and
frozen weights. A copy of a large pretrained model would double the memory of each process, so a
change of its weights is found by checksums, and refused.
"""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from typing import Any

import torch
from torch import Tensor, nn

from flame.errors import ConfigError
from flame.tasks.pytorch.nested_tensors import size_of

COPIED_BYTES = 256 << 20
"""Frozen weights up to this size are kept twice, so that they can be restored."""
TENSOR_HOOKS = ("_backward_hooks", "_post_accumulate_grad_hooks")
INTEGERS = {1: torch.int8, 2: torch.int16, 4: torch.int32, 8: torch.int64}


class Isolation:
    """sent: names of the tensors that are loaded for each client anyway."""

    def __init__(self, module: nn.Module, sent: Collection[str]) -> None:
        self._module = module
        named = module.named_parameters()
        self._frozen = {name: weight for name, weight in named if name not in sent}
        is_small = size_of(self._frozen) <= COPIED_BYTES
        copied = [*_constants(module), *(self._frozen.values() if is_small else ())]
        self._copies = [(value, value.detach().clone()) for value in copied]
        self._checksums = {name: _checksum(it) for name, it in self._frozen.items() if not is_small}

    @contextmanager
    def guard(self, who: str) -> Iterator[None]:
        """Undo what happens to the module inside. Raises ConfigError where that is impossible."""
        layers = [_Layer(layer) for layer in self._module.modules()]
        hooks = [
            (weight, kind, dict(getattr(weight, kind) or {}))
            for weight in self._module.parameters()
            for kind in TENSOR_HOOKS
        ]
        memory = [(weight, weight.data) for weight in self._module.parameters()]
        try:
            yield
        except BaseException:  # a stop may come between `model.cpu()` and its reversal
            for weight, values in memory:
                weight.grad, weight.data = None, values
            raise
        finally:
            for layer in layers:
                layer.restore()
            for weight, kind, before in hooks:
                # Autograd keeps a reference to this very dict, so it is changed in place.
                _refill(getattr(weight, kind) or {}, before)
            for value, first in self._copies:
                if not _same_bits(value, first):
                    value.data = first.clone()
            self._release_frozen(who)

    def _release_frozen(self, who: str) -> None:
        for name, weight in self._frozen.items():
            weight.grad = None
            if name in self._checksums and _checksum(weight) != self._checksums[name]:
                raise ConfigError(
                    f"{who} changes the frozen weight `{name}`, which all clients of a process"
                    " share, and the model is too large to keep a second copy",
                    "add the change in a forward hook, which is removed after each client",
                )


class _Layer:
    """The attributes of one layer. torch keeps hooks, weights and sublayers in dicts among them."""

    def __init__(self, layer: nn.Module) -> None:
        self._layer, self._class = layer, type(layer)
        self._attributes = dict(dict.items(vars(layer)))  # with a kernel, which isn't listed
        self._dicts = [
            (value, dict(value)) for value in self._attributes.values() if isinstance(value, dict)
        ]
        self._lists = [
            (value, list(value)) for value in self._attributes.values() if isinstance(value, list)
        ]

    def restore(self) -> None:
        self._layer.__class__ = self._class  # a parametrization replaces the class
        _refill(vars(self._layer), self._attributes)
        for live, before in self._dicts:
            _refill(live, before)
        for entries, first in self._lists:
            entries[:] = first


def _constants(module: nn.Module) -> list[Tensor]:
    """Return the tensors that are plain attributes, and neither parameters nor buffers."""
    attributes = [value for layer in module.modules() for value in vars(layer).values()]
    tensors = {value for value in attributes if isinstance(value, Tensor)}
    return [value for value in tensors if not (value.requires_grad or value.is_meta)]


def _refill(live: dict[Any, Any], before: dict[Any, Any]) -> None:
    is_same = len(live) == len(before) and all(
        key in live and live[key] is value for key, value in before.items()
    )
    if not is_same:
        live.clear()
        live.update(before)


def _bits(weight: Tensor) -> Tensor:
    values = weight.detach().to_dense().reshape(-1)
    return values.view(INTEGERS.get(values.element_size(), torch.int64))


def _same_bits(weight: Tensor, copy: Tensor) -> bool:
    is_alike = weight.shape == copy.shape and weight.dtype == copy.dtype
    return is_alike and torch.equal(_bits(weight), _bits(copy))


def _checksum(weight: Tensor) -> tuple[int, int]:
    """Return the sum of the bits, and torch's count of changes in place, which `.data` evades."""
    bits = _bits(weight)
    return int(bits.sum(dtype=bits.dtype)), weight._version
