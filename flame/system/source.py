"""flame's own source files, and a digest of their text, by which processes tell that they match."""

import os
from collections.abc import Mapping
from functools import cache, lru_cache
from hashlib import blake2b
from pathlib import Path

import flame
from flame.system.machine import changed_ns

PATTERNS = ("**/*.py", "**/*.c", "hardware/devices/*.yaml")
"""The code, and the devices whose prices it reads."""
ROOT = Path(flame.__file__).parent

_LATER: list[Mapping[str, bytes]] = []


def read_source() -> dict[str, bytes]:
    """Return the text of each file as it is now, by a name such as `flame/roles/cycle.py`."""
    paths = sorted(path for pattern in PATTERNS for path in ROOT.glob(pattern) if path.is_file())
    texts = {f"flame/{path.relative_to(ROOT).as_posix()}": path.read_bytes() for path in paths}
    # A wheel has the examples, and a checkout doesn't.
    return {name: text for name, text in texts.items() if not name.startswith("flame/examples/")}


@cache
def running_source() -> Mapping[str, bytes]:
    """Return the files as this process first read them."""
    return read_source()


def later_sources() -> list[Mapping[str, bytes]]:
    """Return each other state in which this process has found the files, now or at an earlier call.

    An edit doesn't reach a module that is loaded, but many are loaded only when a run needs them.
    """
    _note_state(change_times())
    return [*_LATER]


def change_times() -> tuple[int | None, ...]:
    return tuple(map(_change_time, running_source()))


@lru_cache(1)
def _note_state(times: tuple[int | None, ...]) -> None:
    """Reading all files takes as long as a small run, so it is done only if one was written."""
    if (source := read_source()) not in (running_source(), *_LATER):
        _LATER.append(source)


def _change_time(file: str) -> int | None:
    try:
        return changed_ns(os.stat(f"{ROOT}{file.removeprefix('flame')}"))
    except OSError:
        return None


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
