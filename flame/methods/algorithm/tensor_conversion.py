"""Converts between the torch tensors of an algorithm and the arrays of flame."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor

from flame.core.tensor import ITEM_BYTES
from flame.errors import ConfigError
from flame.methods.algorithm.wire_format import Arrays
from flame.methods.method import Bag
from flame.tensors import safetensors_codec
from flame.vectors import same_bytes, vector

Tensors = dict[str, Tensor]


def to_tensor(values: NDArray[Any], device: torch.device) -> Tensor:
    """Return a copy, which the algorithm may change."""
    return on_device(torch.from_numpy(np.array(values)), device)


def on_device(tensor: Tensor, device: torch.device) -> Tensor:
    """The GPU of a Mac has no float64."""
    is_too_wide = device.type == "mps" and tensor.dtype == torch.float64
    return (tensor.float() if is_too_wide else tensor).to(device)


def has_values(tensor: Any, values: NDArray[Any], device: torch.device) -> bool:
    """Whether a tensor is what `to_tensor` makes of these values."""
    if not isinstance(tensor, Tensor) or tensor.layout != torch.strided:
        return False
    if device.type == "mps" and values.dtype == np.float64:
        values = values.astype(np.float32)
    is_alike = str(tensor.dtype) == f"torch.{values.dtype}"
    return is_alike and same_bytes(tensor.detach().cpu().numpy(), values)


def is_view_of(tensor: Any, values: NDArray[Any]) -> bool:
    """Whether a tensor still is `torch.from_numpy(values)`, whatever has been written to it."""
    if not (isinstance(tensor, Tensor) and tensor.is_cpu and tensor.layout == torch.strided):
        return False
    is_alike = tensor.shape == values.shape and str(tensor.dtype) == f"torch.{values.dtype}"
    return is_alike and tensor.is_contiguous() and tensor.data_ptr() == values.ctypes.data


def to_tensors(arrays: Bag, device: torch.device) -> Tensors:
    return {name: to_tensor(values, device) for name, values in arrays.items()}


def read_tensors(path: Path) -> Tensors:
    """Return the tensors of a safetensors file."""
    stored = safetensors_codec.unpack(path.read_bytes())
    return to_tensors({name: vector(value) for name, value in stored.items()}, torch.device("cpu"))


def to_arrays(named: Any, what: str) -> Arrays:
    """Return tensors by name as arrays, which may share their memory. Sparse ones become dense.

    what: where they come from, such as "the result of `send`".

    Raises ConfigError.
    """
    if not isinstance(named, Mapping):
        raise ConfigError(f"{what} is a `{type(named).__name__}`", "use a dict of tensors by name")
    return {name: _to_array(name, value, what) for name, value in named.items()}


def has_sparse(named: Mapping[str, Any]) -> bool:
    return any(isinstance(each, Tensor) and each.layout != torch.strided for each in named.values())


def _to_array(name: Any, value: Any, what: str) -> NDArray[Any]:
    if not isinstance(name, str):
        raise ConfigError(f"{what} has the key {name!r}", f'use a string, such as "{name}"')
    try:
        tensor = torch.as_tensor(value).detach().to_dense()
    except TypeError, ValueError, RuntimeError:
        raise ConfigError(
            f"`{name}` in {what} is a `{type(value).__name__}`, which can't become a tensor",
            "use `torch.frombuffer(bytearray(value), dtype=torch.uint8)`"
            if isinstance(value, bytes | bytearray)
            else "give each tensor a name of its own, or join them with `torch.stack`",
        ) from None
    if tensor.dtype in (torch.float16, torch.bfloat16):
        # Widening it silently would double its bytes.
        raise ConfigError(
            f"`{name}` in {what} has the dtype {tensor.dtype}",
            "convert it with `.float()`; `payload.wire_dtype: bf16` sends weights in 16 bits",
        )
    if str(tensor.dtype).removeprefix("torch.") not in ITEM_BYTES:
        known = ", ".join(dtype for dtype in ITEM_BYTES if dtype != "bfloat16")
        raise ConfigError(f"`{name}` in {what} has the dtype {tensor.dtype}", f"use {known}")
    return tensor.cpu().numpy()
