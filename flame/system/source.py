"""flame's own source files, and a digest of their text, by which processes tell that they match."""

from collections.abc import Mapping
from functools import cache
from hashlib import blake2b
from pathlib import Path

import flame

PATTERNS = ("**/*.py", "**/*.c", "hardware/devices/*.yaml")
"""The code, and the devices whose prices it reads."""


def read_source() -> dict[str, bytes]:
    """Return the text of each file as it is now, by a name such as `flame/roles/cycle.py`."""
    root = Path(flame.__file__).parent
    paths = sorted(path for pattern in PATTERNS for path in root.glob(pattern) if path.is_file())
    texts = {f"flame/{path.relative_to(root).as_posix()}": path.read_bytes() for path in paths}
    # A wheel has the examples, and a checkout doesn't.
    return {name: text for name, text in texts.items() if not name.startswith("flame/examples/")}


@cache
def running_source() -> Mapping[str, bytes]:
    """Return the files as this process first read them, since an edit doesn't reach it."""
    return read_source()


def digest_of_source(source: Mapping[str, bytes]) -> str:
    """Return flame's version and a digest of these files."""
    hasher = blake2b(digest_size=6)
    for name, text in source.items():
        hasher.update(name.encode() + text)
    return f"{flame.__version__}+{hasher.hexdigest()}"


@cache
def code_digest() -> str:
    """Return flame's version and a digest of the source that this process runs."""
    return digest_of_source(running_source())
