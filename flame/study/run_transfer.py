"""Moves a run between hosts in small parts.

Each host signs checkpoints with its own key. So the sender says whether the signature was right,
and only then the receiver signs anew. Hosts of a Ray cluster run each other's code anyway.
"""

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from flame.launch.folder.lease import NAME as LOCK
from flame.launch.folder.lease import Lease
from flame.runtime.storage.checkpoint import NAME as CHECKPOINT
from flame.runtime.storage.file_authentication import is_signed, sign
from flame.runtime.storage.memory_spill import SPILLED

PART_BYTES = 4 << 20


class FilePiece(NamedTuple):
    """The next bytes of a file; None for a folder. signed: its signature was right."""

    path: str
    data: bytes | None
    signed: bool = False


Part = list[FilePiece]
"""An empty one follows the last."""


def parts_of(run: Path) -> Iterator[Part]:
    """Yield a run in parts of less than twice PART_BYTES."""
    part, size = Part(), 0
    for piece in _pieces(run):
        part.append(piece)
        size += len(piece.data or b"")
        if size >= PART_BYTES:
            yield part
            part, size = [], 0
    if part:
        yield part
    yield []


def _pieces(run: Path) -> Iterator[FilePiece]:
    for path in (run, *sorted(run.rglob("*"))):
        if path.is_relative_to(run / SPILLED):
            continue
        name = path.relative_to(run.parent).as_posix()
        if path.is_dir():
            yield FilePiece(name, None)
        elif path.is_file() and path != run / LOCK:
            with path.open("rb") as file:
                signed = path == run / CHECKPOINT and is_signed(file)
                file.seek(0)
                while data := file.read(PART_BYTES):
                    yield FilePiece(name, data)
            yield FilePiece(name, b"", signed)


class ReceivedRun:
    """A run that is received into `runs`, again and again. It is locked until `close`.

    path: its last whole state, which stays until a newer one is whole.
    """

    def __init__(self, runs: Path, path: Path | None = None) -> None:
        runs.mkdir(parents=True, exist_ok=True)
        self._runs, self.path = runs, path
        self._lease = Lease(path) if path else None
        self._aside: TemporaryDirectory[str] | None = None

    def add(self, part: Part) -> None:
        """Write the next part."""
        self._aside = self._aside or TemporaryDirectory(prefix=".arriving-", dir=self._runs)
        aside = Path(self._aside.name).resolve()
        for name, data, signed in part:
            path = (aside / name).resolve()
            if not path.is_relative_to(aside):
                raise ValueError(f"`{name}` isn't a file of a run")
            if data is None:
                path.mkdir()
                continue
            with path.open("ab") as file:
                file.write(data)
            if signed:
                with path.open("r+b") as whole:
                    sign(whole)
        if not part:
            self._put_in_place(aside)

    def _put_in_place(self, aside: Path) -> None:
        [run] = aside.iterdir()
        target, lease = self._runs / run.name, Lease(run)  # the lock moves with its file
        if target.exists():
            target.rename(aside / "older")
        self.path = run.rename(target)
        self.close()
        self._lease = lease

    def drop_unfinished(self) -> None:
        if self._aside is not None:
            self._aside.cleanup()
            self._aside = None

    def close(self) -> None:
        if self._lease is not None:
            self._lease.release()
            self._lease = None
        self.drop_unfinished()
