"""Digests of data. BLAKE2b would take seconds for a large dataset, and XXH3 reads it at the speed
of the memory.

Releases up to 0.14 gave all data to BLAKE2b. That *former* digest is still that of small data. Of
large data it is computed only to compare them with a run of those releases.
"""

from collections.abc import Iterable
from hashlib import blake2b

from torch import Tensor
from xxhash import xxh3_128_digest

from flame.tasks.pytorch.nested import block_head, bytes_of
from flame.tensors.results import RESULT_MARK

SMALL_BYTES = 16 << 20
"""A block that ends beyond so many bytes enters a digest by its XXH3."""


def hash_data(blocks: Iterable[Tensor], *, is_former: bool = False) -> tuple[str, blake2b]:
    """Return the mark that begins the digest, empty for a former one, and the hash so far."""
    hasher, nbytes, is_large = blake2b(digest_size=16), 0, False
    for block in blocks:
        values = bytes_of(block)
        nbytes += values.nbytes
        is_large = nbytes > SMALL_BYTES and not is_former
        hasher.update(block_head(str(block.dtype).removeprefix("torch."), tuple(block.shape)))
        hasher.update(xxh3_128_digest(values) if is_large else values)
    return RESULT_MARK if is_large else "", hasher


def digest_of_data(blocks: Iterable[Tensor], *, is_former: bool = False) -> str:
    mark, hasher = hash_data(blocks, is_former=is_former)
    return mark + hasher.hexdigest()
