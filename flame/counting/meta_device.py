"""Runs a model that is too large for this machine, without computing it.

A hollow tensor is an ordinary tensor on the CPU whose memory is never touched, so the system never
provides it. An operation on one isn't computed: torch's meta device gives the shapes of its
results, which are hollow too. Token ids and masks stay real, so code that reads them works, and
torch chooses the same kernels as in a real pass. On the meta device alone, neither would be so.
"""

import mmap
import weakref
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.modules.module import register_module_parameter_registration_hook
from torch.utils._pytree import tree_leaves, tree_map_only

from flame.counting.operation_costs import is_free, name_of
from flame.tasks.pytorch.flat_weights import HOLLOW, is_hollow
from flame.tasks.pytorch.kernel_replay.kernel_recorder import EagerMode

REAL_BYTES = 256 << 20
"""Parameters are real up to so many bytes in all, so a small model is counted as in a run."""
LARGE_BYTES = 64 << 20
"""During a pass, an operation on a larger tensor isn't computed, even in a small model."""
SMALL_BYTES = 64 << 10
"""Smaller tensors are always real, so a loss is a zero that code can look at."""


class MetaDeviceMode(EagerMode):
    """real_bytes: of the parameters that stay real."""

    def __init__(self, real_bytes: int = REAL_BYTES) -> None:
        super().__init__()  # type: ignore[no-untyped-call]
        self._real_bytes, self._is_large_model = real_bytes, False
        self._skipped_from: float = inf
        self._real = weakref.WeakKeyDictionary[Any, int]()

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Make the parameters of large models hollow, and skip what would be computed from them."""
        with register_module_parameter_registration_hook(self._register), self:
            yield

    def begin_passes(self) -> None:
        """Skip operations on real tensors too. Until now they may have been preparing data."""
        self._skipped_from = SMALL_BYTES if self._is_large_model else LARGE_BYTES

    @contextmanager
    def skipping(self) -> Iterator[None]:
        """Skip the passes through a large model whose weights are real."""
        self._skipped_from = SMALL_BYTES
        with self:
            yield

    def _register(self, module: nn.Module, name: str, parameter: Any) -> None:
        if parameter is None or nn.parameter.is_lazy(parameter) or not parameter.is_cpu:
            return
        storage = parameter.untyped_storage()
        if storage in self._real or is_hollow(parameter):
            return
        room = self._real_bytes - sum(self._real.values())
        if storage.nbytes() <= max(room, SMALL_BYTES):
            self._real[storage] = storage.nbytes()
        else:
            parameter.data, self._is_large_model = self._like(parameter), True

    def __torch_dispatch__(self, op: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        kwargs = kwargs or {}
        given = [leaf for leaf in tree_leaves((args, kwargs)) if isinstance(leaf, Tensor)]
        makes_empty = "empty" in name_of(op)
        if not any(map(self._is_skipped, given)) or (is_free(op) and not makes_empty):
            return op(*args, **kwargs)
        stand_ins = {id(tensor): _on_meta(tensor) for tensor in given}
        meta_args, meta_kwargs = tree_map_only(Tensor, lambda t: stand_ins[id(t)], (args, kwargs))
        if "device" in meta_kwargs:
            meta_kwargs["device"] = torch.device("meta")
        try:
            shaped = op(*meta_args, **meta_kwargs)
        except (
            NotImplementedError,
            RuntimeError,
        ):  # its shapes depend on values, such as `nonzero`
            return op(*args, **kwargs)
        if (
            isinstance(shaped, Tensor)
            and shaped.dtype == torch.bool
            and shaped.nbytes < LARGE_BYTES
        ):
            return op(*args, **kwargs)  # a test, such as for NaN, needs a true answer
        originals = {id(stand_ins[id(tensor)]): tensor for tensor in given}
        return tree_map_only(
            Tensor, lambda t: originals[id(t)] if id(t) in originals else self._like(t), shaped
        )

    def _is_skipped(self, tensor: Tensor) -> bool:
        if tensor.layout != torch.strided or not tensor.is_cpu or tensor._is_zerotensor():
            return False
        is_large = tensor.is_floating_point() and tensor.nbytes > self._skipped_from
        return is_large or is_hollow(tensor)

    def _like(self, tensor: Tensor) -> Tensor:
        """Return zeros of this shape, which are hollow unless they are few."""
        size = tensor.untyped_storage().nbytes()
        if size <= SMALL_BYTES:
            storage = torch.zeros(size, dtype=torch.uint8).untyped_storage()
        else:
            pages = mmap.mmap(-1, size, access=mmap.ACCESS_COPY)
            storage = torch.frombuffer(pages, dtype=torch.uint8).untyped_storage()
            setattr(storage, HOLLOW, True)
        hollow = torch.empty(0, dtype=tensor.dtype)
        return hollow.set_(storage, tensor.storage_offset(), tensor.shape, tensor.stride())


def _on_meta(tensor: Tensor) -> Tensor:
    if tensor.layout != torch.strided:
        return tensor.to("meta")
    return torch.empty_strided(tensor.shape, tensor.stride(), dtype=tensor.dtype, device="meta")
