"""Converts named tensors to bytes and back, in the safetensors format."""

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import safetensors

from flame.core.tensor import Tensor

_RESERVED = "__metadata__"
_MAX_AXES = 32
_DTYPES = {
    "F64": "float64",
    "F32": "float32",
    "BF16": "bfloat16",
    "I64": "int64",
    "I32": "int32",
    "I8": "int8",
    "U8": "uint8",
    "BOOL": "bool",
}


def pack(tensors: Mapping[str, Tensor], metadata: dict[str, str] | None = None) -> bytes:
    """Raises ValueError for tensors that the format doesn't support."""
    with _specs(tensors) as specs:
        return safetensors.serialize(specs, metadata)


def write(
    path: Path, tensors: Mapping[str, Tensor], metadata: dict[str, str] | None = None
) -> None:
    """Write what `pack` returns, without a copy in memory. Raises OSError if the disk fails."""
    path.touch()
    mode = path.stat().st_mode  # the library's file is private, whatever the umask
    with _specs(tensors) as specs:
        try:
            safetensors.serialize_file(specs, path, metadata)
        except safetensors.SafetensorError as error:
            raise OSError(f"`{path}` can't be written: {error}") from error
    path.chmod(mode)


@contextmanager
def _specs(tensors: Mapping[str, Tensor]) -> Iterator[dict[str, Any]]:
    if _RESERVED in tensors:
        raise ValueError(f"a tensor can't be called `{_RESERVED}`")
    for name, tensor in tensors.items():
        check_shape(name, tensor.shape)
    views = {name: np.frombuffer(tensor.data, np.uint8) for name, tensor in tensors.items()}
    try:
        yield {
            name: safetensors.TensorSpec(
                dtype=tensors[name].dtype,
                shape=tensors[name].shape,
                data_ptr=view.ctypes.data,
                data_len=view.nbytes,
            )
            for name, view in views.items()
        }
    except (safetensors.SafetensorError, TypeError, ValueError) as error:
        raise ValueError(f"tensors {', '.join(tensors)} can't be written: {error}") from error


def unpack(data: bytes) -> dict[str, Tensor]:
    """Return the tensors, each in its own aligned memory.

    Raises ValueError if the bytes aren't valid safetensors.
    """
    try:
        entries: list[tuple[str, dict[str, Any]]] = safetensors.deserialize(data)  # type: ignore[no-untyped-call]
    except safetensors.SafetensorError as error:
        raise ValueError(f"the tensors aren't safetensors: {error}") from error
    return {name: _tensor(name, entry) for name, entry in entries}


def _tensor(name: str, entry: dict[str, Any]) -> Tensor:
    dtype = _DTYPES.get(entry["dtype"])
    if dtype is None:
        raise ValueError(
            f"tensor `{name}` is {entry['dtype']}; known: {', '.join(sorted(_DTYPES))}"
        )
    check_shape(name, entry["shape"])
    return Tensor(dtype, tuple(entry["shape"]), bytes(entry["data"]))


def check_shape(name: str, shape: Sequence[int]) -> None:
    """Raise ValueError for shapes that no array library supports, such as [0, 2**62, 2**62], which
    has no bytes.
    """
    if (
        min(shape, default=0) < 0
        or len(shape) > _MAX_AXES
        or math.prod(max(axis, 1) for axis in shape) >= 2**63
    ):
        raise ValueError(f"tensor `{name}` has the shape {list(shape)}")
