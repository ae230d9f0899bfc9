"""Writes files so that they survive a loss of power.

A rename makes a file appear whole to other processes, but its bytes may reach the disk later than
its name, and the name later than a checkpoint that relies on it.

The tests imitate a loss of power by emptying files; no power was cut.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from filecmp import cmp
from functools import partial
from pathlib import Path
from shutil import rmtree
from tempfile import NamedTemporaryFile
from time import monotonic, sleep
from uuid import uuid4

BUSY_S = 10.0 if sys.platform == "win32" else 0.0
"""How long to wait for a reader or a virus scanner, since Windows can't replace an open file."""
RETRY_S = 0.05


def sync(path: Path) -> None:
    """Wait until a file, or the names in a folder, are on the disk."""
    descriptor = os.open(path, os.O_RDWR if sys.platform == "win32" else os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def move(source: Path, target: Path) -> None:
    """Rename a file or a folder. A file replaces the target in one step."""
    until = monotonic() + BUSY_S
    while monotonic() < until:
        with suppress(PermissionError):
            return os.replace(source, target)
        with suppress(OSError):  # another process has filled the same cache, and keeps it mapped
            if cmp(source, target, shallow=False):
                return source.unlink()
        sleep(RETRY_S)
    return os.replace(source, target)


def move_durably(aside: Path, path: Path) -> None:
    """Give a file that was written under another name its own."""
    sync(aside)
    move(aside, path)
    with suppress(OSError):  # some file systems can't sync a folder
        sync(path.parent)


def _new_name_beside(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    return path.with_name(f"{path.name}.{uuid4().hex[:8]}.part")  # two hosts may have one pid


def write_durably(path: Path, data: bytes | memoryview) -> None:
    """Write a file, of which readers never see a part."""
    aside = _new_name_beside(path)
    aside.write_bytes(data)
    move_durably(aside, path)


def write_once(path: Path, data: bytes) -> None:
    """Write a file that only the user may read, unless another process was first."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with NamedTemporaryFile(dir=path.parent, buffering=0) as aside:
        aside.write(data)
        os.fsync(aside.fileno())
        with suppress(OSError):  # the file exists, or the drive has no links
            os.link(aside.name, path)
    with suppress(FileExistsError), open(path, "xb", opener=partial(os.open, mode=0o600)) as file:
        file.write(data)


@contextmanager
def replacing(path: Path) -> Iterator[Path]:
    """Yield a file or a folder to make, which then becomes `path`. Others may do so meanwhile."""
    temporary = _new_name_beside(path)
    try:
        yield temporary
        move(temporary, path)
    finally:
        if temporary.is_dir():
            rmtree(temporary, ignore_errors=True)
        else:
            temporary.unlink(missing_ok=True)


@contextmanager
def replacing_durably(path: Path) -> Iterator[Path]:
    """Yield a file to write, which then replaces `path` on the disk. No other process may do so.

    It always has the same name, so what a kill leaves of a large file is overwritten.
    """
    yield (aside := path.with_name(f"{path.name}.part"))
    move_durably(aside, path)
