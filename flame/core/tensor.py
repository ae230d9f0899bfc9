"""A tensor as an immutable value: dtype, shape and bytes, with a cached digest.

State machines only pass tensors on. Arithmetic is in `flame.vectors`, which views the same bytes as
NumPy arrays without copying.
"""

from collections.abc import Mapping
from hashlib import blake2b
from math import prod
from typing import Any

ITEM_BYTES = {
    "float64": 8,
    "float32": 4,
    "bfloat16": 2,
    "int64": 8,
    "int32": 4,
    "int8": 1,
    "uint8": 1,
    "bool": 1,
}


class Tensor:
    """An immutable tensor.

    dtype: a key of `ITEM_BYTES`.
    shape: size of each axis.
    data: little-endian, C order.
    view: the same bytes as an array, once `flame.vectors.array` has made it.

    Raises ValueError if dtype, shape and data don't match.
    """

    __slots__ = ("_digest", "data", "dtype", "nbytes", "shape", "view")

    def __init__(self, dtype: str, shape: tuple[int, ...], data: bytes | memoryview) -> None:
        if dtype not in ITEM_BYTES:
            raise ValueError(
                f"tensor dtype `{dtype}` is not one of {', '.join(sorted(ITEM_BYTES))}"
            )
        view = memoryview(data)
        if not view.readonly:
            raise ValueError(f"tensor {dtype}{list(shape)} needs immutable bytes; copy them first")
        if view.nbytes != prod(shape) * ITEM_BYTES[dtype]:
            raise ValueError(
                f"tensor {dtype}{list(shape)} needs {prod(shape) * ITEM_BYTES[dtype]} bytes, got"
                f" {view.nbytes}"
            )
        self.dtype, self.shape, self.data, self.nbytes = dtype, shape, data, view.nbytes
        self.view: Any = None
        self._digest: str | None = None

    @property
    def digest(self) -> str:
        """Hex blake2b-128 over dtype, shape and bytes."""
        if self._digest is None:
            hasher = blake2b(f"{self.dtype}{list(self.shape)}".encode(), digest_size=16)
            hasher.update(self.data)
            self._digest = hasher.hexdigest()
        return self._digest

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Tensor) and self.digest == other.digest

    def __hash__(self) -> int:
        return int(self.digest[:15], 16)

    def __reduce__(self) -> tuple[type["Tensor"], tuple[str, tuple[int, ...], bytes]]:
        return Tensor, (self.dtype, self.shape, bytes(self.data))

    def __repr__(self) -> str:
        return f"Tensor({self.dtype}{list(self.shape)} {self.digest[:8]})"


def digest_of(weights: Mapping[str, Tensor]) -> str:
    """Return the digest of a model. If it has only theta, that is theta's digest."""
    if weights.keys() == {"theta"}:
        return weights["theta"].digest
    return blake2b(
        "".join(f"{name} {weights[name].digest};" for name in sorted(weights)).encode(),
        digest_size=16,
    ).hexdigest()
