"""Draws for each of many clients at once.

Some selectors need a derived number for every client that exists, in each round. Among a million
clients, `numba_hashes` makes their runs several times as fast as hashlib, with the same bits.
"""

from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b
from threading import local

import numpy as np
from numpy.typing import NDArray

from flame.core.client_names import Names
from flame.core.rng import path_text
from flame.tensors.numba_start import loops_if_they_pay

MANY = 2048
"""The number of clients from which they are many. Fewer never load numba."""
SAVED_NS = 700
"""What numba saves for each client, roughly."""
BLOCK = 128
"""The bytes that `numba_hashes` can hash."""

Texts = NDArray[np.bytes_]
Drawn = NDArray[np.uint64]


def as_texts(names: Iterable[str]) -> Texts:
    """Return any names (n,) in UTF-8."""
    return np.array([name.encode() for name in names], np.bytes_)


@lru_cache(1)
def texts_of(names: Names) -> Texts:
    """Return the same for all clients of a run, without a loop over them."""
    width = len(names[0]) if names else 1
    letters = np.full((len(names), width), ord("t"), np.uint8)
    numbers = np.arange(len(names), dtype=np.uint32)
    for column in range(width - 1, 0, -1):
        numbers, digits = np.divmod(numbers, np.uint32(10))
        letters[:, column] = digits + ord("0")
    letters.flags.writeable = False
    return letters.view(f"S{width}").ravel()


def derive_by_name(names: Texts, seed: int, *path: int | str) -> Drawn:
    """Return `derive(seed, *path, name)` for each name (n,), in UTF-8."""
    letters = np.ascontiguousarray(names).view(np.uint8).reshape(-1, names.itemsize)
    if not letters[:, -1].all() or letters.max(initial=0) > 127:  # their lengths may differ
        texts = [path_text(seed, (*path, name.decode())) for name in names.tolist()]
        return hash_each(b"", np.array(texts, np.bytes_))
    any_name = "t" * names.itemsize
    return hash_each(path_text(seed, (*path, any_name))[: -len(any_name)], names)


def derive_around(first: str, names: Texts, *rest: int | str) -> Drawn:
    """Return `derive(0, first, name, *rest)` for each name of `texts_of` (n,)."""
    any_name = "\x01" * names.itemsize
    before, after = path_text(0, (first, any_name, *rest)).split(any_name.encode())
    return hash_each(before, np.char.add(names, after))


def derive_by_number(count: int, seed: int, *path: int | str) -> Drawn:
    """Return `derive(seed, *path, number)` for each number below `count`."""
    numbers = np.arange(count).astype(f"S{len(str(count))}")
    return hash_each(path_text(seed, (*path, 0))[:-1], numbers)


def hash_each(prefix: bytes, texts: Texts) -> Drawn:
    """Return the 64 bits of BLAKE2b over the prefix and each text (n,)."""
    fits = len(texts) >= MANY and len(prefix) + texts.itemsize <= BLOCK
    if fits and (loops := loops_if_they_pay("flame.tensors.numba_hashes", SAVED_NS * len(texts))):
        found, rows = np.empty(len(texts), np.uint64), np.ascontiguousarray(texts).view(np.uint8)
        loops.hash_each(np.frombuffer(prefix, np.uint8), rows.reshape(len(texts), -1), found)
        return found.byteswap()
    digests = [blake2b(prefix + text, digest_size=8).digest() for text in texts.tolist()]
    return np.frombuffer(b"".join(digests), ">u8").astype(np.uint64)


def shuffle_each(values: NDArray[np.int64], sizes: NDArray[np.int64], keys: Drawn) -> None:
    """Shuffle consecutive parts of the values in place, each by a Philox with its key."""
    ends = np.cumsum(sizes).tolist()
    for start, end, key in zip([0, *ends], ends, keys.tolist(), strict=False):
        values[start:end] = shuffled(values[start:end], key)


class _Shuffler(local):
    """A Philox that is given a new key: making one takes ten times as long as a short shuffle."""

    def __init__(self) -> None:
        self._bits = np.random.Philox(key=0)
        self._fresh, self._generator = self._bits.state, np.random.Generator(self._bits)

    def __call__(self, values: NDArray[np.int64], key: int) -> NDArray[np.int64]:
        """Return the values in the order that a new Philox with this key of 64 bits gives them."""
        self._fresh["state"]["key"][0] = key
        self._bits.state = self._fresh
        copy = np.array(values)
        self._generator.shuffle(copy)
        return copy


shuffled = _Shuffler()
