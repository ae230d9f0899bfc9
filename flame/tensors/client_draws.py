"""Draws for each of many clients at once.

Some selectors need a derived number for every client that exists, in each round. Among a million
clients, `client_draws.c` makes their runs several times as fast as a loop over hashlib. Both give
the same bits, so a machine without a C compiler is only slower.
"""

import ctypes
from collections.abc import Iterable
from ctypes import c_char_p, c_size_t
from functools import cache, lru_cache
from hashlib import blake2b
from pathlib import Path
from threading import local

import numpy as np
from numpy.ctypeslib import ndpointer
from numpy.typing import NDArray

from flame.core.client_names import Names
from flame.core.rng import path_text
from flame.tensors.c_compiler import compiled_library

MANY = 2048
"""Number of clients from which the library is used. Fewer never start a compiler."""
SOURCE = Path(__file__).with_suffix(".c")
BLOCK = 128
"""Bytes that the library can hash."""

Texts = NDArray[np.bytes_]
Drawn = NDArray[np.uint64]

_TEXTS, _DRAWN = ndpointer(flags="C"), ndpointer(np.uint64, flags="C")
_SIGNATURES = {
    "hash_each": (None, c_char_p, c_size_t, _TEXTS, c_size_t, c_size_t, _DRAWN),
    "hash_long": (None, c_char_p, _TEXTS, c_size_t, _TEXTS),
}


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
    return _hash_each(library() if fits else None, prefix, texts)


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


def _hash_each(compiled: ctypes.CDLL | None, prefix: bytes, texts: Texts) -> Drawn:
    if compiled is None:
        digests = [blake2b(prefix + text, digest_size=8).digest() for text in texts.tolist()]
        return np.frombuffer(b"".join(digests), ">u8").astype(np.uint64)
    found, rows = np.empty(len(texts), np.uint64), np.ascontiguousarray(texts)
    compiled.hash_each(prefix, len(prefix), rows, rows.itemsize, len(rows), found)
    return found


@cache
def library() -> ctypes.CDLL | None:
    """Return the library; None if it can't be compiled, or hashes otherwise than hashlib."""
    compiled = compiled_library(SOURCE, _SIGNATURES)
    # A processor may order bytes otherwise.
    tried = b"a prefix of some words", np.array([1, 2, 9, 64, 300]).astype("S3")
    return compiled if (_hash_each(compiled, *tried) == _hash_each(None, *tried)).all() else None
