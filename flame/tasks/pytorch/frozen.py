"""Gives the frozen weights and constant buffers of a module other values, for one request."""

from collections.abc import Collection, Mapping
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from flame.tasks.pytorch.nested import attribute
from flame.tasks.pytorch.weights import Buffers


class FrozenWeights:
    """A weight gets other memory meanwhile, so a large base model needs no copy.

    sent: the names of all other tensors.
    shapes: of those that can be replaced, by name.
    """

    def __init__(self, module: nn.Module, buffers: Buffers, sent: Collection[str]) -> None:
        self._module, self._buffers = module, buffers
        self._weights = {name: each for name, each in module.named_parameters() if name not in sent}
        named: dict[str, Tensor] = {**self._weights, **buffers.fixed}
        self.shapes = {name: tuple(each.shape) for name, each in named.items()}
        self._first: dict[str, Tensor] = {}

    def replace(self, values: Mapping[str, Tensor | NDArray[Any]]) -> None:
        for name, new in values.items():
            now = self._get(name)
            self._first.setdefault(name, now)
            given = new.detach() if isinstance(new, Tensor) else torch.from_numpy(np.array(new))
            self._put(name, torch.empty_like(now).copy_(given))

    def restore(self) -> None:
        while self._first:
            self._put(*self._first.popitem())

    def replaced(self) -> dict[str, Tensor]:
        return {name: self._get(name) for name in self._first}

    def values(self, name: str) -> NDArray[np.float32] | None:
        """Return a weight on the host; None if it is quantized."""
        held = self._get(name)
        is_plain = type(held) is Tensor and held.is_floating_point() and not held.is_sparse
        return held.float().numpy(force=True) if is_plain else None

    def _get(self, name: str) -> Tensor:
        return self._weights[name].data if name in self._weights else self._buffers.fixed[name]

    def _put(self, name: str, values: Tensor) -> None:
        if name in self._weights:
            self._weights[name].data = values
        else:
            self._buffers.fixed[name] = values
            attribute(self._module, name).detach().copy_(values)
