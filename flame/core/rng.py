"""Derived random numbers: every draw has a path, and no state machine has a generator.

The state of a generator depends on everything drawn before. `derive(seed, "perturb", client,
version, bin, n)` gives the same number whatever happened before, in both worlds and after a resume.
"""

from functools import lru_cache
from hashlib import blake2b


@lru_cache(1 << 14, typed=True)  # in a simulation, client and server ask for the same numbers
def derive(seed: int, *path: int | str) -> int:
    """Return a 64-bit unsigned integer that depends only on `seed` and `path`.

    Parts are stored with their length, so ("a", "bc") and ("ab", "c") differ, and so do 1 and "1".
    """
    return int.from_bytes(blake2b(path_text(seed, path), digest_size=8).digest(), "big")


def path_text(seed: int, path: tuple[int | str, ...]) -> bytes:
    """Return what is hashed for a draw. It ends with the last part of the path."""
    parts = [f"i{part}" if isinstance(part, int) else f"s{len(part)}:{part}" for part in path]
    return f"{seed};{';'.join(parts)}".encode()
