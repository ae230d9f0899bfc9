"""Digests of uploads and of the server's memory, by which two runs compare more than models."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import numpy as np
from blake3 import blake3

from flame.core.tensor import LARGE, Tensor
from flame.tensors.result_digests import BLAKE3_MARK, RESULT_MARK, hashed_like


def upload_digest(sent: Mapping[str, Tensor]) -> str:
    """Return a text that stands for all arrays of an upload. Journals have hashed them already."""
    parts = []
    for name, value in sorted(sent.items()):
        digest = value.digest
        if value.nbytes >= LARGE and not digest.startswith((RESULT_MARK, BLAKE3_MARK)):
            digest = hashed_like(BLAKE3_MARK, value).digest  # as 0.4 did with a result of 0.2
        parts.append(f"{name} {digest};")
    return "".join(parts)


def cohort_digest(uploads: Sequence[str]) -> str | None:
    """Join what `upload_digest` returned, under the mark of its hash.

    None if the hashes are of two kinds, as in a round that an earlier release has begun.
    """
    are_marked = [f" {RESULT_MARK}" in each for each in uploads]
    if not any(are_marked):
        return joined(uploads)
    return RESULT_MARK + joined(uploads) if all(are_marked) else None


def joined(digests: Iterable[str]) -> str:
    return blake3("\n".join(digests).encode()).hexdigest(16)


def memory_digest(memory: Mapping[str, Any]) -> str | None:
    """Return the digest of what the server keeps besides the model; None if that is nothing."""
    return _digest(memory) if memory else None


def _digest(value: Any) -> str:
    if isinstance(value, Tensor):
        return value.digest
    if isinstance(value, Mapping):
        return joined(f"{name} {_digest(value[name])}" for name in sorted(value, key=str))
    if isinstance(value, list | tuple):
        return joined(map(_digest, value))
    if isinstance(value, np.ndarray | np.generic) and not value.dtype.hasobject:
        hasher = blake3(f"{value.dtype}{value.shape}".encode())
        return hasher.update(np.ravel(value).view(np.uint8).data).hexdigest(16)
    # The text of any other object may have its address.
    return repr(value) if isinstance(value, int | float | str | None) else type(value).__name__
