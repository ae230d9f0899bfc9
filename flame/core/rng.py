"""Derived random numbers: every draw has a path, and no state machine has a generator.

The state of a generator depends on everything drawn before. `derive(seed, "perturb", trainer,
version, bin, n)` gives the same number whatever happened before, in both worlds and after a resume.
"""

from collections.abc import Iterable
from functools import lru_cache
from hashlib import blake2b


@lru_cache(1 << 14, typed=True)  # in a simulation, trainer and aggregator ask for the same numbers
def derive(seed: int, *path: int | str) -> int:
    """Return a 64-bit unsigned integer that depends only on `seed` and `path`.

    Parts are stored with their length, so ("a", "bc") and ("ab", "c") differ, and so do 1 and "1".
    """
    return int.from_bytes(blake2b(_text(seed, path), digest_size=8).digest(), "big")


def derive_each(names: Iterable[str], seed: int, *path: int | str) -> bytes:
    """Return `derive(seed, *path, name)` for each name, as 8 big-endian bytes each."""
    start, found = blake2b(_text(seed, path) + (b";s" if path else b"s"), digest_size=8), []
    for name in names:
        hasher = start.copy()
        hasher.update(f"{len(name)}:{name}".encode())
        found.append(hasher.digest())
    return b"".join(found)


def _text(seed: int, path: tuple[int | str, ...]) -> bytes:
    parts = [f"i{part}" if isinstance(part, int) else f"s{len(part)}:{part}" for part in path]
    return f"{seed};{';'.join(parts)}".encode()
