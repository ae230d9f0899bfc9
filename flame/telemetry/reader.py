"""Reads telemetry as polars frames, one per kind of record.

    Telemetry(run / "telemetry").frame("dispatch", "id", "trainer")

Each process has a file: lines of a real process, blocks of a simulation. Both are read in parts,
and kept packed (`flame.telemetry.frame_cache`). So only the requested kinds and columns take
memory.

- An incomplete end, from a process that was killed, is dropped, and its file is listed in `torn`.
- Anything else that is invalid raises an error with file, place and reason.
- `compact` writes the same frames to Parquet. They are used as long as the files of the processes
  have the sizes recorded in the manifest.
"""

from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

import orjson
import polars as pl

from flame.errors import TelemetryError
from flame.system.paths import is_file
from flame.telemetry.blocks import Block, read_blocks
from flame.telemetry.checksums import intact
from flame.telemetry.columns import KINDS, columns, complete, schema
from flame.telemetry.frame_cache import FrameCache
from flame.telemetry.lines import Lines, read_lines
from flame.telemetry.records import VERSION
from flame.telemetry.writer import Line

COMPACTED = "compacted"
"""Folder of the Parquet files."""
SMALL_BYTES = 1 << 16
"""A Parquet file up to this size is kept, as opening it takes longer than reading it."""


def files_of(path: Path) -> list[Path]:
    """Return the files of the processes in a `telemetry` folder.

    Raises TelemetryError if one was changed after the end of the run.
    """
    patterns = (f"{path.name}/*.jsonl", f"{path.name}/*.blocks")
    return [file for pattern in patterns for file in intact(path.parent, pattern)]


def parts_of(file: Path, start: int = 0) -> Iterator[Block | Lines]:
    """Yield the complete parts of a file from byte `start` on. Raises TelemetryError."""
    return read_blocks(file, start) if file.suffix == ".blocks" else read_lines(file, start)


class Telemetry:
    """The records of one run.

    path: its `telemetry` folder.

    Raises TelemetryError if it has no telemetry, or if that was changed after the end of the run.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.files = files_of(path)
        self.torn: set[str] = set()
        """Names of files whose incomplete end was dropped."""
        self._caches: dict[str, FrameCache] = {}
        intact(path.parent, f"{path.name}/{COMPACTED}/*")
        self._compacted = _is_compacted(path, self.files)
        if not self.files and not self._compacted:
            raise TelemetryError(f"no telemetry: `{path}` has no records")

    def frame(self, kind: str, *names: str) -> pl.DataFrame:
        """Return all records of a kind, in file order.

        names: columns to return; all if empty.

        Raises KeyError for an unknown kind.
        """
        if self._compacted and kind not in self._caches:
            file = self.path / COMPACTED / f"{kind}.parquet"
            if file.is_file() and file.stat().st_size > SMALL_BYTES:
                return _read_parquet(file, kind, names)
            cache = FrameCache(schema(kind))
            cache.put(_read_parquet(file, kind, ()))
            self._caches[kind] = cache
        self.load(kind)
        return self._caches[kind].take(*names)

    def lines(self, *kinds: str) -> Iterator[Line]:
        """Yield the records of these kinds, or of all, as plain data in file order."""
        for part in self._parts():
            yield from part.lines(kinds or KINDS)

    def load(self, *kinds: str) -> None:
        """Prepare several kinds in one pass over the files."""
        caches = {kind: FrameCache(schema(kind)) for kind in kinds if kind not in self._caches}
        if caches and not self._compacted:
            for part in self._parts():
                for kind, frame in part.frames(caches).items():
                    caches[kind].put(frame)
            self._caches |= caches

    def kinds(self) -> list[str]:
        """Return the kinds that have records. This reads everything."""
        self.load(*KINDS)
        return [kind for kind in KINDS if self.frame(kind, columns(kind)[0].name).height]

    def _parts(self) -> Iterator[Block | Lines]:
        for file in self.files:
            size, end = file.stat().st_size, 0
            for part in parts_of(file):
                yield part
                end = part.end
            if end < size:
                self.torn.add(file.name)


def compact(run: Path) -> Path:
    """Write the run's telemetry as Parquet, one file per kind, in addition to the other files.
    Returns the folder.

    The manifest is written last, so an interrupted compaction isn't used.
    """
    telemetry = Telemetry(run / "telemetry")
    folder = telemetry.path / COMPACTED
    if _is_compacted(telemetry.path, telemetry.files):
        return folder
    folder.mkdir(exist_ok=True)
    (folder / "manifest.json").unlink(missing_ok=True)
    for old in folder.glob("*.parquet"):
        old.unlink()
    for kind in telemetry.kinds():
        telemetry.frame(kind).write_parquet(folder / f"{kind}.parquet")
    (folder / "manifest.json").write_bytes(
        orjson.dumps({"v": VERSION, "sizes": _sizes(telemetry.files)})
    )
    return folder


def quick_frame(run: Path, kind: str) -> pl.DataFrame:
    """Return the records of one kind. If they are compacted, no other file is read or checked.

    Raises TelemetryError if they can't be read.
    """
    name = f"telemetry/{COMPACTED}/{kind}.parquet"
    if intact(run, name) and _is_compacted(run / "telemetry", []):
        return _read_parquet(run / name, kind, ())
    return Telemetry(run / "telemetry").frame(kind)


def _sizes(files: Iterable[Path]) -> dict[str, int]:
    return {file.name: file.stat().st_size for file in files}


def _is_compacted(path: Path, files: list[Path]) -> bool:
    """Whether the Parquet files are complete and up to date."""
    file = path / COMPACTED / "manifest.json"
    if not is_file(file):
        return False
    try:
        manifest = orjson.loads(file.read_bytes())
        return manifest["v"] == VERSION and (not files or manifest.get("sizes") == _sizes(files))
    except ValueError, TypeError, LookupError:
        raise TelemetryError(f"`{file}` was changed; use a good copy of the run") from None


@cache
def _without_records(kind: str) -> pl.DataFrame:
    return pl.DataFrame(schema=schema(kind))


def _completed(kind: str, stored: pl.DataFrame) -> pl.DataFrame:
    """Most older runs only lack some columns, which needs no query."""
    wanted, types = schema(kind), stored.schema
    if not types.items() <= wanted.items():
        return complete(kind, stored.lazy()).collect()
    nulls = [None] * stored.height
    lacking = [pl.Series(name, nulls, dtype) for name, dtype in wanted.items() if name not in types]
    return stored.hstack(lacking)[[*wanted]]


def _read_parquet(file: Path, kind: str, names: tuple[str, ...]) -> pl.DataFrame:
    wanted = [*(names or schema(kind))]
    if not is_file(file):
        return _without_records(kind)[wanted] if names else _without_records(kind)
    try:
        if not names:
            stored = pl.read_parquet(file, glob=False)
            return stored if stored.schema == schema(kind) else _completed(kind, stored)
        return complete(kind, pl.scan_parquet(file, glob=False)).select(wanted).collect()
    except pl.exceptions.ComputeError, pl.exceptions.InvalidOperationError, OSError:
        raise TelemetryError(f"`{file}` is corrupt; use a good copy of the run") from None
