"""The digests of what clients compute.

They tell tensors apart and reveal damage. They needn't withstand an attacker, so the fastest hash
does. Models keep BLAKE2b, so that their digests can be compared with those of any release.
"""

from collections.abc import Mapping

from blake3 import blake3
from xxhash import xxh3_128

from flame.core.tensor import Tensor

RESULT_MARK, BLAKE3_MARK = "xx", "r"
"""Begin the digests. Their lengths differ, by which `Tensor` tells the kinds apart."""
HASHED_FAST = 4 << 10
"""Bytes from which a result is a `ResultTensor`."""


class ResultTensor(Tensor):
    """A tensor that a client computed. Its digest is XXH3, fifty times as fast as BLAKE2b.

    is_finite: whether this process has found all its values finite, so that nobody need look again.
    """

    is_finite = False

    def _hash(self, head: bytes) -> str:
        hasher = xxh3_128(head)
        hasher.update(self.data)
        return RESULT_MARK + hasher.hexdigest()


class Blake3Tensor(Tensor):
    """A large result in a run of version 0.3 or 0.4."""

    __slots__ = ()

    def _hash(self, head: bytes) -> str:
        return BLAKE3_MARK + blake3(head).update(self.data).hexdigest(16)


KINDS: dict[str, type[Tensor]] = {RESULT_MARK: ResultTensor, BLAKE3_MARK: Blake3Tensor, "": Tensor}


def as_results(named: Mapping[str, Tensor]) -> dict[str, Tensor]:
    """Return the same tensors as an upload, or as the memory of a client."""
    return {
        name: _as_kind(ResultTensor, each) if each.nbytes >= HASHED_FAST else each
        for name, each in named.items()
    }


def mark_of(digest: str) -> str:
    """Return what names the hash of a digest. Digests with different marks can't be compared."""
    return next(mark for mark in KINDS if digest.startswith(mark))


def hashed_like(digest: str, value: Tensor) -> Tensor:
    """Return the same tensor, hashed in the way that gave `digest`."""
    return _as_kind(KINDS[mark_of(digest)], value)


def _as_kind(kind: type[Tensor], value: Tensor) -> Tensor:
    return value if type(value) is kind else kind(value.dtype, value.shape, value.data)
