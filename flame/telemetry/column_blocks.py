"""The telemetry of a simulation: records are collected, and appended as blocks of columns.

    "FLB1" | length of the body | its CRC-32 | CRC-32 of these 12 bytes | body

The body is an Arrow file with a single row. It has a column for each kind of record, with the list
of these records, and the column `order` with the kind of each record as they were written.

A simulation that is killed loses the records of a few seconds, and may leave an incomplete
block, which readers ignore. It creates the same records again when it is resumed.
"""

import struct
from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial
from io import BytesIO
from itertools import chain
from operator import attrgetter, methodcaller
from pathlib import Path
from threading import Event, Lock, Thread
from time import monotonic
from typing import Any
from zlib import crc32

import orjson
import polars as pl

from flame.errors import ConfigError, TelemetryError
from flame.telemetry.columns import KINDS, ORDINALS, columns, complete, json_texts, schema
from flame.telemetry.records import VERSION, Record
from flame.telemetry.writer import Line, Writer

MAGIC = b"FLB%d" % VERSION
FLUSH_S = 3.0
"""Seconds between two blocks. Each costs about 10 ms, however few records it has."""
MOST = 20_000
"""Largest number of records in a block."""

_HEAD, _CRC = struct.Struct("<4sII"), struct.Struct("<I")
_Row = tuple[Record, str, int, int, int | None]
"""(record, node, seq, t_ns, stamp_ns)."""


class BlockWriter(Writer):
    """Writes a block every FLUSH_S. A record must not be changed after it was passed to `write`."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._rows: list[_Row] = []
        self._due = 0.0
        self._writing, self._closed = Lock(), Event()
        self._failure: Exception | None = None
        Thread(target=self._flush_when_idle, name="telemetry", daemon=True).start()

    def _append(self, record: Record, node: str, seq: int, t_ns: int, stamp_ns: int | None) -> None:
        self._rows.append((record, node, seq, t_ns, stamp_ns))
        if len(self._rows) >= MOST or monotonic() >= self._due:
            self.flush()

    def flush(self) -> None:
        with self._writing:
            if self._failure is not None:
                raise self._failure
            rows, self._due = self._rows[:], monotonic() + FLUSH_S
            del self._rows[: len(rows)]
            try:
                if rows:
                    self._write_block(rows)
            except Exception as error:
                self._failure = error
                raise

    def close(self) -> None:
        self._closed.set()
        super().close()

    def _flush_when_idle(self) -> None:
        """Write what waits during a long computation. The next `flush` raises an error again."""
        with suppress(Exception):
            while not self._closed.wait(FLUSH_S):
                if monotonic() >= self._due + FLUSH_S / 4:
                    self.flush()

    def _write_block(self, rows: list[_Row]) -> None:
        order, kinds = [row[0].kind for row in rows], defaultdict[str, list[_Row]](list)
        for kind, row in zip(order, rows, strict=True):
            kinds[kind].append(row)
        parts = [self._frame(kind, some).to_struct(kind) for kind, some in kinds.items()]
        block = pl.DataFrame([each.implode() for each in (pl.Series("order", order), *parts)])
        body = block.write_ipc(None, compression="lz4").getvalue()
        head = _HEAD.pack(MAGIC, len(body), crc32(body))
        self._file.write(head + _CRC.pack(crc32(head)) + body)
        self._file.flush()

    def _frame(self, kind: str, rows: list[_Row]) -> pl.DataFrame:
        records, *others = zip(*rows, strict=True)
        envelope = dict(zip(("_node", "_seq", "_t_ns", "_stamp_ns"), others, strict=True))
        envelope["_incarnation"] = (self._incarnation,) * len(rows)
        envelope["_clock"] = (self._clock,) * len(rows)
        made = []
        for column in columns(kind):
            of_record = attrgetter(".".join(column.path[1:]))
            values = envelope.get(column.name) or [*map(of_record, records)]
            try:
                values = json_texts(values) if column.is_json else values
                made.append(_series(column.name, values, column.dtype))
            except (TypeError, AttributeError, OverflowError) as error:
                if _overflows(values):
                    raise ConfigError(
                        f"`{column.name}` of a `{kind}` record doesn't fit into 64 bits, which hold"
                        " 292 years of modelled time",
                        "check the units of `delays`, `network` and `eval.seconds`",
                    ) from None
                why = str(error).partition("\n")[0]
                raise TypeError(f"`{column.name}` of a `{kind}` record is invalid: {why}") from None
        return pl.DataFrame(made)


def _overflows(value: Any) -> bool:
    if isinstance(value, list | tuple):
        return any(map(_overflows, value))
    return isinstance(value, int) and value >= 1 << 63


def _series(name: str, values: Sequence[Any], dtype: Any) -> pl.Series:
    """Return values as a column. What isn't finite is null, as in JSON.

    Nested values are taken apart, because polars needs 10 microseconds to convert a single list.
    """
    if not dtype.is_nested():
        made = pl.Series(name, values, dtype)
        if dtype.is_float() and made.sum() * 0 != 0:
            return made.set(~made.is_finite(), None)
        return made
    present = [value for value in values if value is not None]
    if not present:
        return pl.Series(name, dtype=dtype).clear(len(values))
    if isinstance(dtype, pl.List):
        items = _series(name, [*chain.from_iterable(present)], dtype.inner)
        lengths = pl.Series([*map(len, present)])
        made = items.implode().list.slice(pl.lit(lengths.cum_sum() - lengths), pl.lit(lengths))
    else:
        getter = partial(methodcaller, "get") if isinstance(present[0], dict) else attrgetter
        fields = [_series(key, [*map(getter(key), present)], inner) for key, inner in dtype]
        made = pl.DataFrame(fields).to_struct(name)
    if len(present) == len(values):
        return made
    places = iter(range(len(present)))
    return made.gather(pl.Series([None if value is None else next(places) for value in values]))


class Block:
    """The records of one block. end: the place after it in its file, in bytes."""

    def __init__(self, file: Path, start: int, body: bytes) -> None:
        self._file, self._start, self._body = file, start, body
        self.end = start + _HEAD.size + _CRC.size + len(body)

    def frames(self, kinds: Collection[str]) -> dict[str, pl.DataFrame]:
        """Return the frames of those of these kinds that the block has. Raises TelemetryError."""
        return self._decode(kinds, as_stored=False)[1]

    def lines(self, kinds: Collection[str] = KINDS) -> list[Line]:
        """Return the records of these kinds in order, as lines. Raises TelemetryError."""
        order, frames = self._decode(kinds, as_stored=True)
        run = self._file.parent.parent.name
        lines = {kind: _lines(run, kind, frame) for kind, frame in frames.items()}
        try:
            return [next(lines[kind]) for kind in order if kind in lines]
        except StopIteration, ValueError, TypeError, pl.exceptions.PolarsError:
            raise _corrupt(self._file, self._start, "its columns don't match") from None

    def _decode(
        self, kinds: Collection[str], *, as_stored: bool
    ) -> tuple[pl.Series, dict[str, pl.DataFrame]]:
        try:
            block = pl.read_ipc(BytesIO(self._body))
            found = {kind: block[kind][0].struct.unnest() for kind in kinds if kind in block}
            frames = {
                kind: each if each.schema == schema(kind) else complete(kind, each.lazy()).collect()
                for kind, each in found.items()
            }
            return block["order"][0], found if as_stored else frames
        except (Exception, pl.exceptions.PanicException) as error:  # foreign data raise anything
            raise _corrupt(self._file, self._start, str(error).partition("\n")[0]) from None


def read_blocks(file: Path, start: int = 0) -> Iterator[Block]:
    """Yield the complete blocks from byte `start` on. Raises TelemetryError for a changed one."""
    size = _HEAD.size + _CRC.size
    with file.open("rb") as stream:
        stream.seek(start)
        while head := stream.read(size):
            if not MAGIC.startswith(head[: len(MAGIC)]):
                raise _corrupt(file, start, "it wasn't written by this version of flame")
            if len(head) < size:
                return
            if head[_HEAD.size :] != _CRC.pack(crc32(head[: _HEAD.size])):
                raise _corrupt(file, start, "its head doesn't match its checksum")
            _, length, checksum = _HEAD.unpack_from(head)
            if len(body := stream.read(length)) < length:
                return
            if crc32(body) != checksum:
                raise _corrupt(file, start, "it doesn't match its checksum")
            yield Block(file, start, body)
            start = stream.tell()


def _lines(run: str, kind: str, frame: pl.DataFrame) -> Iterator[Line]:
    """Yield the rows of a frame as a real process would have written them."""
    stored = [column for column in columns(kind) if column.name in frame]
    own = {column.path[1]: column.name for column in stored if len(column.path) == 2}
    at = [pl.struct(ORDINALS).alias("at")] if "cycle" in frame else []
    envelope = {column.path[0]: column.name for column in columns(kind) if len(column.path) == 1}
    fields = [pl.col(name).alias(field) for field, name in own.items()]
    record = pl.struct(*at, *fields, kind=pl.lit(kind))
    texts = [column.name for column in stored if column.is_json]
    nested = frame.select(v=VERSION, run=pl.lit(run), **envelope, record=record)
    for line in orjson.loads(nested.write_json()):
        for name in texts:
            line["record"][name] = orjson.loads(line["record"][name] or "null")
        yield line


def _corrupt(file: Path, start: int, why: str) -> TelemetryError:
    return TelemetryError(
        f"the block at byte {start} of `{file}` is corrupt: {why}; use a good copy of the run"
    )
