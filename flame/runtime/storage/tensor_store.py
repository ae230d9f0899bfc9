"""Stores the tensors of a run, each under its digest.

Each process appends to a file of its own, a pack. An entry is a line with digest, dtype and shape,
and then the bytes. A process that is killed leaves an incomplete last entry, which is ignored.

A pack that has left a tensor out for its budget has an empty file `.partial` beside it. Without
one, a missing tensor is damage.

The processes of a real run divide the budget, and store no tensor above a 32nd of their part.
"""

import os
from collections.abc import Iterator
from functools import cached_property
from math import inf, prod
from pathlib import Path
from typing import NamedTuple

import orjson

from flame.core.tensor import ITEM_BYTES, Tensor
from flame.migrations.journals import single_blob
from flame.store.replay_outcomes import CorruptFile
from flame.tensors.result_digests import hashed_like

FEWEST = 32
"""A tensor is stored only if the budget has room for so many of its size. Fewer would cost the
time of writing, and save a replay next to nothing.
"""


class LeftOut(CorruptFile):
    """A tensor that is missing in a run that has left some out for its budget."""


class Entry(NamedTuple):
    """Where a tensor is stored. start: of its bytes in the pack. head: length of its line."""

    pack: Path
    start: int
    dtype: str
    shape: tuple[int, ...]
    head: int

    @property
    def nbytes(self) -> int:
        return prod(self.shape) * ITEM_BYTES[self.dtype]


class PackWriter:
    """Writes each tensor that a process passes to it once."""

    def __init__(self, path: Path, *, buffered: bool = False, budget: float = inf) -> None:
        """Continue the pack at `path`, or create it. budget: its largest size in bytes."""
        path.parent.mkdir(parents=True, exist_ok=True)
        self._file, self._buffered = path.open("ab", buffering=1 << 20), buffered
        self._known, end = set[str](), 0
        for digest, entry in _entries(path):
            self._known.add(digest)
            end = entry.start + entry.nbytes
        self._file.truncate(end)
        self._room, self._largest = budget - end, budget / FEWEST
        self._mark: Path | None = path.with_suffix(".partial")

    def put(self, value: Tensor) -> str:
        """Store a tensor if it fits. Returns its digest. Raises OSError if the disk fails."""
        digest = value.digest
        if digest in self._known:
            return digest
        about = {"digest": digest, "dtype": value.dtype, "shape": value.shape}
        line = orjson.dumps(about, option=orjson.OPT_APPEND_NEWLINE)
        if len(line) + value.nbytes <= min(self._room, self._largest):
            self._known.add(digest)
            self._room -= self._file.write(line) + self._file.write(value.data)
            if not self._buffered:
                self._file.flush()
        elif self._mark is not None:
            self._mark.touch()
            self._mark = None
        return digest

    def flush(self) -> None:
        """Write what is buffered."""
        self._file.flush()

    def sync(self) -> None:
        """Wait until all tensors are on the disk."""
        self._file.flush()
        os.fsync(self._file.fileno())

    def close(self) -> None:
        self._file.close()


def has_all_tensors(run: Path) -> bool:
    """Whether a run stores tensors, and has left none out so far."""
    return any(run.glob("blobs/*.pack")) and not Blobs(run / "blobs").is_partial


class Blobs:
    """Reads the tensors of all packs in a folder."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @cached_property
    def _where(self) -> dict[str, Entry]:
        packs = sorted(self._folder.glob("*.pack"))
        return {digest: entry for pack in packs for digest, entry in _entries(pack)}

    @cached_property
    def is_partial(self) -> bool:
        """Whether tensors were left out on purpose."""
        return any(self._folder.glob("*.partial"))

    def lacks_some_of(self, process: str) -> bool:
        """Whether that process has left tensors out."""
        return any(self._folder.glob(f"{process}-*.partial"))

    def __contains__(self, digest: str) -> bool:
        return digest in self._where

    def span(self, digest: str) -> tuple[Path, int, int]:
        """Return pack, start and length of a whole entry, which can be appended to another pack."""
        entry = self._where[digest]
        return entry.pack, entry.start - entry.head, entry.head + entry.nbytes

    def get(self, digest: str) -> Tensor:
        """Return the tensor with that digest.

        Raises CorruptFile if it is missing or was changed.
        """
        if digest not in self._where:
            if (single := single_blob(self._folder, digest)) is not None:
                return single
            missing = LeftOut if self.is_partial else CorruptFile
            raise missing(f"blob {digest} is missing in {self._folder}")
        entry = self._where[digest]
        with entry.pack.open("rb") as file:
            file.seek(entry.start)
            value = hashed_like(digest, Tensor(entry.dtype, entry.shape, file.read(entry.nbytes)))
        if value.digest != digest:
            raise CorruptFile(f"blob {digest} has content {value.digest}: {entry.pack} was changed")
        return value


def _entries(pack: Path) -> Iterator[tuple[str, Entry]]:
    """Yield the complete entries of a pack. Raises CorruptFile."""
    size = pack.stat().st_size
    with pack.open("rb") as file:
        while (line := file.readline()).endswith(b"\n"):
            try:
                found = orjson.loads(line)
                digest = str(found["digest"])
                entry = Entry(pack, file.tell(), found["dtype"], tuple(found["shape"]), len(line))
                end = entry.start + entry.nbytes
            except (orjson.JSONDecodeError, KeyError, TypeError) as error:
                place = file.tell() - len(line)
                raise CorruptFile(f"{pack} was changed at byte {place}: {error}") from None
            if end > size:
                return
            yield digest, entry
            file.seek(end)
