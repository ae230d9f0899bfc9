"""The frozen weights of a module: other values for one request, and one copy for all processes."""

import mmap
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from flame.system.locks import try_lock, unlock
from flame.system.machine import mapped_files
from flame.tasks.pytorch.flat_weights import Buffers
from flame.tasks.pytorch.nested_tensors import attribute, bytes_of, size_of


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


# ---- Lets the processes of a run hold one copy of a frozen base model.
#
# The first process writes the weights to a file, and each maps that file in place of its own copy.
# The mapping is private: a process that writes to a weight changes only its own.


SMALLEST_BASE, SMALLEST = 64 << 20, 128 << 10
"""Bytes of all frozen weights, and of one, from which they are shared."""
ALIGNMENT = 64
"""Each weight keeps its address modulo this, on which the last bits of a product may depend."""
WRITE_S = 600.0
"""How long a process waits for the one that writes the file."""


def share_frozen(module: nn.Module, folder: Path) -> None:
    """Map the frozen parameters from a file in `folder`. They stay if it can't be written."""
    frozen = [each for each in module.parameters() if _is_shareable(each)]
    mapped = mapped_files()  # transformers maps the checkpoint, unless it converts the weights
    frozen = [each for each in frozen if not any(each.data_ptr() in part for part in mapped)]
    if size_of(frozen) < SMALLEST_BASE:
        return
    starts, end = [], 0
    for each in frozen:
        starts.append(end + (each.data_ptr() - end) % ALIGNMENT)
        end = starts[-1] + each.nbytes
    with suppress(OSError, ValueError):
        folder.mkdir(exist_ok=True)
        with (folder / "frozen").open("a+b") as file:
            if not try_lock(file, WRITE_S):
                return
            if not file.seek(0, 2):
                for start, each in zip(starts, frozen, strict=True):
                    file.write(bytes(start - file.tell()))
                    file.write(bytes_of(each))
                file.flush()
            unlock(file)
            memory = np.frombuffer(mmap.mmap(file.fileno(), end, access=mmap.ACCESS_COPY), np.uint8)
        for start, each in zip(starts, frozen, strict=True):
            stored = torch.from_numpy(memory[start : start + each.nbytes])
            if torch.equal(stored, each.view(-1).view(torch.uint8)):
                each.data = stored.view(each.dtype).view(each.shape)


def _is_shareable(weight: nn.Parameter) -> bool:
    is_plain = type(weight) is nn.Parameter and weight.is_cpu and weight.layout == torch.strided
    return (
        is_plain
        and not weight.requires_grad
        and weight.is_contiguous()
        and weight.nbytes >= SMALLEST
    )
