"""Reads telemetry as polars frames, one per kind of record.

    Telemetry(run / "telemetry").frame("dispatch", "id", "trainer")

Each process has a file: lines of a real process, blocks of a simulation. Both are read in parts,
and kept packed. So only the requested kinds and columns take memory.

- An incomplete end, from a process that was killed, is dropped, and its file is listed in `torn`.
- Anything else that is invalid raises an error with file, place and reason.
- `compact` writes the same frames to Parquet. They are used as long as the files of the processes
  have the sizes recorded in the manifest.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import cache
from io import BytesIO
from itertools import takewhile
from pathlib import Path

import orjson
import polars as pl

from flame.errors import TelemetryError, type_of
from flame.migrations.end_reasons import WITH_ERRORS
from flame.migrations.telemetry import MARK as OLD_MARK
from flame.migrations.telemetry import modern_record
from flame.system.paths import is_file
from flame.telemetry.checksums import intact
from flame.telemetry.column_blocks import Block, read_blocks
from flame.telemetry.columns import KINDS, columns, complete, json_texts, nested, schema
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
        found = self._stored(kind, *names)
        if (text := WITH_ERRORS.get(kind, "")) in found.columns and found.height:
            for verdict, error in self._stored("run_end", "verdict", "reason").rows():
                if verdict == "CRASH":
                    found = found.with_columns(found[text].replace(error, type_of(error)))
        return found

    def _stored(self, kind: str, *names: str) -> pl.DataFrame:
        if self._compacted and kind not in self._caches:
            file = self.path / COMPACTED / f"{kind}.parquet"
            if file.is_file() and file.stat().st_size > SMALL_BYTES:
                return _read_parquet(file, kind, names)
            cache = FrameCache(schema(kind))
            if is_file(file):  # a kind without records has none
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


def _completed(kind: str, stored: pl.DataFrame) -> pl.DataFrame:
    """Most older runs only lack some columns, which needs no query."""
    wanted, types = schema(kind), stored.schema
    if not types.items() <= wanted.items():
        return complete(kind, stored.lazy()).collect()
    nulls = [None] * stored.height
    lacking = [pl.Series(name, nulls, dtype) for name, dtype in wanted.items() if name not in types]
    return stored.hstack(lacking)[[*wanted]]


def _read_parquet(file: Path, kind: str, names: tuple[str, ...]) -> pl.DataFrame:
    try:
        if not names:
            stored = pl.read_parquet(file, glob=False)
            return stored if stored.schema == schema(kind) else _completed(kind, stored)
        return complete(kind, pl.scan_parquet(file, glob=False)).select(names).collect()
    except pl.exceptions.ComputeError, pl.exceptions.InvalidOperationError, OSError:
        raise TelemetryError(f"`{file}` is corrupt; use a good copy of the run") from None


# ---- Keeps the frame of one kind of record in memory, compressed if it is long.
#
# Telemetry is repetitive, so compressed Parquet takes about a twentieth of the memory. Rows are
# packed in pieces, and unpacked when they are needed, with only the requested columns.


PIECE_BYTES = 4 << 20
"""Size at which rows are packed."""
MOST_CHUNKS = 32
"""A slow run has thousands of tiny blocks, and each operation on a frame visits all its chunks."""


class FrameCache:
    """The rows of one kind, in order."""

    def __init__(self, schema: dict[str, pl.DataType]) -> None:
        self._packed: list[bytes] = []
        self._open = _empty(tuple(schema.items()))

    def put(self, frame: pl.DataFrame) -> None:
        """Add rows with the columns of the schema."""
        self._open = pl.concat([self._open, frame]) if self._open.height else frame
        if self._open.estimated_size() >= PIECE_BYTES:
            self._packed.append(_pack(self._open))
            self._open = self._open.clear()
        elif self._open.n_chunks() > MOST_CHUNKS:
            self._open = self._open.rechunk()

    def take(self, *names: str) -> pl.DataFrame:
        """Return all rows, with the named columns or with all."""
        columns = list(names) or self._open.columns
        pieces = [
            pl.read_parquet(piece, columns=columns, glob=False).select(columns)
            for piece in self._packed
        ]
        rest = self._open[columns] if names else self._open.clone()  # `select` would start a query
        return pl.concat([*pieces, rest]) if pieces else rest


@cache
def _empty(schema: tuple[tuple[str, pl.DataType], ...]) -> pl.DataFrame:
    return pl.DataFrame(schema=schema)


def _pack(frame: pl.DataFrame) -> bytes:
    into = BytesIO()
    frame.write_parquet(into, compression="lz4", statistics=False)
    return into.getvalue()


# ---- Reads the telemetry of a real process: a line of JSON for each record.
#
# The kind of a line is found from its end, so that lines of other kinds needn't be decoded. Lines
# of one kind are parsed together.


PART_BYTES = 4 << 20
"""About how much text is read at a time."""

_MARK = b'"kind":"'
_KINDS = {b'"kind":"%s"}}\n' % kind.encode(): kind for kind in KINDS}
"""The kind of a line, by its end: `kind` is always its last key."""


class Lines:
    """Some lines of a file. end: the place after them, in bytes."""

    def __init__(self, file: Path, texts: list[bytes], end: int) -> None:
        self._file, self._texts, self.end = file, texts, end

    def frames(self, kinds: Collection[str]) -> dict[str, pl.DataFrame]:
        """Return the frames of those of these kinds that have lines. Raises TelemetryError."""
        found: dict[str, list[bytes]] = defaultdict(list)
        for text in self._texts:
            found[self._kind(text)].append(text)
        return {kind: self._frame(kind, texts) for kind, texts in found.items() if kind in kinds}

    def lines(self, kinds: Collection[str] = KINDS) -> list[Line]:
        """Return the lines of these kinds, decoded. Raises TelemetryError."""
        return [self._decode(text) for text in self._texts if self._kind(text) in kinds]

    def _kind(self, text: bytes) -> str:
        return _KINDS.get(text[text.rfind(_MARK) :]) or self._decode(text)["record"]["kind"]

    def _decode(self, text: bytes) -> Line:
        try:
            line = orjson.loads(text)
        except ValueError as error:
            raise self._corrupt(text, str(error)) from None
        if not isinstance(line, dict) or not isinstance(line.get("record"), dict):
            raise self._corrupt(text, "not a telemetry line (no `record`)")
        if line.get("v") != VERSION:
            why = f"schema version `{line.get('v')}`, but this reader knows `{VERSION}`"
            raise self._corrupt(text, why)
        if (kind := str(line["record"].get("kind"))) not in KINDS:
            raise self._corrupt(text, f"unknown record kind `{kind}`")
        return line | {"record": modern_record(line["record"])} if OLD_MARK in text else line

    def _frame(self, kind: str, texts: list[bytes]) -> pl.DataFrame:
        """Parse lines of one kind. The first invalid one is found by bisection."""
        try:
            frame = pl.read_ndjson(BytesIO(b"".join(texts)), schema=nested(kind))
            if frame.height != len(texts) or not (frame["v"] == VERSION).all(ignore_nulls=False):
                raise ValueError("`v`")
        except (pl.exceptions.PolarsError, ValueError) as error:
            if half := len(texts) // 2:
                return pl.concat([self._frame(kind, texts[:half]), self._frame(kind, texts[half:])])
            self._decode(texts[0])
            why = f"record `{kind}` has a value of the wrong type: {str(error).splitlines()[0]}"
            raise self._corrupt(texts[0], why) from None
        frame = frame.select_seq(_flattened(kind))
        for name in (each.name for each in columns(kind) if each.is_json):
            # The text that polars makes of a dict isn't always JSON.
            if frame[name].count() or OLD_MARK in texts[0]:
                values = [self._decode(text)["record"].get(name) for text in texts]
                frame = frame.with_columns(pl.Series(name, json_texts(values), pl.String))
        return frame

    def _corrupt(self, text: bytes, why: str) -> TelemetryError:
        with self._file.open("rb") as stream:
            number = next((number for number, line in enumerate(stream, 1) if line == text), "-")
        return TelemetryError(f"`{self._file}` line {number} is corrupt: {why}")


@cache
def _flattened(kind: str) -> list[pl.Expr]:
    return [column.of_line for column in columns(kind)]


def read_lines(file: Path, start: int = 0) -> Iterator[Lines]:
    """Yield the complete lines from byte `start` on, some megabytes at a time."""
    with file.open("rb") as stream:
        stream.seek(start)
        while texts := stream.readlines(PART_BYTES):
            # In a file that grows, the rest of an incomplete line may follow as a line of its own.
            whole = [*takewhile(lambda text: text.endswith(b"\n"), texts)]
            start += sum(map(len, whole))
            yield Lines(file, whole, start)
            if len(whole) < len(texts):
                return
