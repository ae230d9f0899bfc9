"""Digests of files. One call of flame hashes a large file once, for all its runs and processes.

No digest is kept beyond that call: a file's times aren't proof enough that it hasn't changed.
"""

from hashlib import file_digest
from pathlib import Path

from flame.system.call_cache import memoized
from flame.system.machine import changed_ns

FileDigests = dict[tuple[Path, int, int, int], str]
"""By a file's path, inode, size and time of change."""
LARGE_BYTES = 1 << 22
"""A smaller file is hashed quickly, and might be written twice in one tick of the clock."""

_of_launcher: FileDigests = {}


def sha256_of(path: Path) -> str:
    """Return the hex digest of a file. Raises OSError."""
    now = path.stat()
    known = known_digests() if now.st_size >= LARGE_BYTES else {}
    key = path.absolute(), now.st_ino, now.st_size, changed_ns(now)
    if key not in known:
        with path.open("rb") as file:
            known[key] = file_digest(file, "sha256").hexdigest()
    return known[key]


def known_digests() -> FileDigests:
    """Return those that this call has taken so far."""
    return memoized(known_digests, _of_launcher.copy)


def inherit_digests(digests: FileDigests) -> None:
    """Take over the launcher's digests, in a process that ends with its run."""
    _of_launcher.update(digests)
