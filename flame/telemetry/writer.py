"""Writes telemetry, one append-only file per process.

A real process writes each record at once, as a line of JSON: others may act on its messages after
it was killed. Only its last line can be incomplete, and readers drop it. A simulation writes blocks
instead (`flame.telemetry.column_blocks`).
"""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import orjson

from flame.telemetry.records import LEVELS, VERSION, Level, Record

Line = dict[str, Any]
"""A record with its envelope, as plain data."""


class Sink(Protocol):
    """Receives records."""

    def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Record) -> None:
        """Write a record of `node`, created at `t_ns` of the driver's clock."""
        ...

    def takes(self, level: Level) -> bool:
        """Whether records of this level are written. If not, they needn't be created."""
        ...

    def close(self) -> None: ...


class NoTelemetry:
    """Used if there is no telemetry."""

    def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Record) -> None: ...

    def takes(self, level: Level) -> bool:
        return False

    def close(self) -> None: ...


@dataclass(frozen=True, slots=True)
class TelemetryPlace:
    """A position in a file: bytes, and the last number of each node."""

    size: int
    seq: dict[str, int]


class Writer:
    """Writes the lines of one process. clock: `virtual` or `wall`."""

    def __init__(
        self,
        path: Path,
        run: str,
        incarnation: str,
        clock: str,
        level: Level,
        place: TelemetryPlace | None = None,
    ) -> None:
        """place: position at which to continue an existing file; anything after it is removed."""
        path.parent.mkdir(parents=True, exist_ok=True)
        if place is not None:
            os.truncate(path, place.size)
        self._file = path.open("ab")
        self._run, self._incarnation, self._clock = run, incarnation, clock
        self._levels = set(LEVELS[: LEVELS.index(level) + 1])
        self._seq = dict(place.seq) if place else {}

    def place(self) -> TelemetryPlace:
        """Write everything to disk and return the position."""
        self.flush()
        os.fsync(self._file.fileno())
        return TelemetryPlace(self._file.tell(), dict(self._seq))

    def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Record) -> None:
        """Append a record, unless the run's level excludes it.

        Raises OSError if the disk fails.
        """
        if record.level in self._levels:
            seq = self._seq[node] = self._seq.get(node, -1) + 1
            self._append(record, node, seq, t_ns, stamp_ns)

    def _append(self, record: Record, node: str, seq: int, t_ns: int, stamp_ns: int | None) -> None:
        line = {
            "v": VERSION,
            "run": self._run,
            "seq": seq,
            "node": node,
            "incarnation": self._incarnation,
            "clock": self._clock,
            "t_ns": t_ns,
            "stamp_ns": stamp_ns,
            "record": record,
        }
        self._file.write(orjson.dumps(line, option=orjson.OPT_APPEND_NEWLINE))
        self.flush()

    def flush(self) -> None:
        """Make all records visible to readers."""
        self._file.flush()

    def takes(self, level: Level) -> bool:
        return level in self._levels

    def close(self) -> None:
        if not self._file.closed:
            with self._file:
                self.flush()
