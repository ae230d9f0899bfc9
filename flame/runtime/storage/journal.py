"""The journal: every step of the state machines of a process, written before its effects are
carried out.

A line is `{"step": {seq, node, now, event, released, effects}, "chain": ...}`. `chain` is a running
hash that reveals lost or changed lines. Tensors are written as `{"blob": digest}`, and stored in
the run's `blobs/`. The journal has no measured values, so feeding it to new state machines must
give the same effects (`flame.runtime.replay`).

The first line is a header. An incomplete last line is ignored.

The journal of a simulation has only the steps whose event came from outside: results of
computations, and requests to stop. All others follow from them
(`flame.runtime.replay.simulated_runs`).
"""

import os
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from operator import attrgetter
from pathlib import Path
from typing import Any

import orjson

from flame.core.effects import Compute, Effect
from flame.core.events import ComputeDone, ComputeFailed, Event, StopAsked, TimerKey
from flame.core.tensor import Tensor
from flame.migrations.journals import FIRST_SCHEMA, modern_header, modern_steps
from flame.runtime.storage.tensor_store import PackWriter
from flame.store.replay_outcomes import CorruptJournal, OtherSchema
from flame.telemetry.records import Level
from flame.vectors import Layout

SCHEMA = 9
"""Version of header and steps. `flame.migrations.journals` reads those of earlier releases."""


@dataclass(slots=True)
class Header:
    """What the state machines of a process were created from.

    init: digests of the weights of version 0, by name.
    layout: tensors that make up theta.
    nodes: state machines of this process; None for all.
    samples: number of samples of each client, in order of their names.
    latency: measured delays that a simulation drew from (`flame.config.latency.Law`).
    level: telemetry level.
    blobs: whether tensors are stored.
    every_step: whether the journal has all steps, or only inputs.
    score, spent, buffers, labels: as in `Facts`. JSON has null for an infinite divergence.
    """

    run: str
    incarnation: str
    fingerprint: str
    init: dict[str, str]
    bins: int
    nodes: list[str] | None
    samples: list[int]
    level: Level
    blobs: bool
    every_step: bool
    latency: dict[str, Any] | None
    layout: Layout
    schema: int = SCHEMA
    score: str = ""
    spent: tuple[float, ...] = ()
    buffers: Layout | None = None
    labels: list[list[int]] | None = None


def plain_tensor(keep: Callable[[Tensor], str]) -> Callable[[Any], dict[str, str]]:
    """Return a fallback for `orjson` that writes a tensor as its digest and passes it to `keep`."""

    def fallback(value: Any) -> dict[str, str]:
        if isinstance(value, Tensor):
            return {"blob": keep(value)}
        raise TypeError(f"a journal can't contain a {type(value).__name__}")

    return fallback


_digest_only = plain_tensor(attrgetter("digest"))


def dump(value: Any) -> bytes:
    """Serialise events and effects, with tensors as digests."""
    return orjson.dumps(value, default=_digest_only)


@dataclass(frozen=True, slots=True)
class JournalPlace:
    """A position in a journal: bytes, steps, the hash up to there, and that of the requests."""

    size: int
    seq: int
    chain: bytes
    asked: bytes = b""


BUFFER = 1 << 20
"""Bytes of a simulation's journal that are written to disk together."""


class Journal:
    """Writes the steps of one process.

    Raises OSError if the disk fails, which ends the run.
    """

    def __init__(
        self,
        path: Path,
        header: Header,
        pack: PackWriter | None,
        *,
        buffered: bool,
        place: JournalPlace | None = None,
    ) -> None:
        """place: position at which to continue an existing journal; anything after it is
        removed.
        """
        path.parent.mkdir(parents=True, exist_ok=True)
        if place is not None:
            os.truncate(path, place.size)
        self._file = path.open("ab", buffering=2 * BUFFER if buffered else 0)
        self._pack, self._unwritten = pack, 0
        self._asked = place.asked if place else b""
        self._fallback = plain_tensor(pack.put) if pack else _digest_only
        if place is None:
            self.seq, self._chain = 0, b""
            self._file.write(orjson.dumps({"header": header}, option=orjson.OPT_APPEND_NEWLINE))
        else:
            self.seq, self._chain = place.seq, place.chain

    def place(self) -> JournalPlace:
        """Write everything to disk and return the position."""
        self._flush()
        if self._pack is not None:
            self._pack.sync()
        os.fsync(self._file.fileno())
        return JournalPlace(self._file.tell(), self.seq, self._chain, self._asked)

    def append(
        self,
        node: str,
        now: int,
        event: Event,
        released: Sequence[TimerKey],
        effects: Sequence[Effect] | None,
    ) -> None:
        """Write one step. effects: None if the event was illegal, which is the last step of a
        run.
        """
        self._write(
            {
                "seq": self.seq,
                "node": node,
                "now": now,
                "event": event,
                "released": released,
                "effects": effects,
            }
        )
        self.seq += 1

    def _write(self, step: dict[str, Any]) -> None:
        line = orjson.dumps(step, default=self._fallback)
        self._chain = blake2b(self._chain + line, digest_size=8).digest()
        self._file.write(b'{"step":' + line + b',"chain":"' + self._chain.hex().encode() + b'"}\n')
        self._unwritten += len(line)
        if self._unwritten >= BUFFER:
            self._flush()

    def _flush(self) -> None:
        """Write what is buffered, tensors first: a killed run must not miss any of a step."""
        if self._pack is not None:
            self._pack.flush()
        self._file.flush()
        self._unwritten = 0

    def close(self) -> None:
        if self._pack is not None:
            self._pack.close()
        self._file.close()


_INPUTS = frozenset({ComputeDone, ComputeFailed, StopAsked})


def is_input(event: Event) -> bool:
    """Whether an event of a simulation comes from outside."""
    return type(event) in _INPUTS


def add_requests(asked: bytes, effects: Sequence[Effect] | None) -> bytes:
    """Add the requests of a step to the running hash of all requested computations."""
    for effect in effects or ():
        if type(effect) is Compute:
            asked = blake2b(asked + dump(effect), digest_size=8).digest()
    return asked


class Inputs(Journal):
    """Writes the inputs of a simulation, and the step at which it failed, if it did.

    Each has the hash of the requests before it, so that a replay notices different ones.
    """

    def append(
        self,
        node: str,
        now: int,
        event: Event,
        released: Sequence[TimerKey],
        effects: Sequence[Effect] | None,
    ) -> None:
        if effects is None or is_input(event):
            self._write(
                {
                    "seq": self.seq,
                    "node": node,
                    "now": now,
                    "event": event,
                    "legal": effects is not None,
                    "asked": self._asked.hex(),
                }
            )
        self._asked = add_requests(self._asked, effects)
        self.seq += 1


class NoJournal:
    """Used if the journal is off."""

    def __init__(self, seq: int = 0) -> None:
        self.seq = seq

    def place(self) -> JournalPlace:
        return JournalPlace(0, self.seq, b"")

    def append(
        self,
        node: str,
        now: int,
        event: Event,
        released: Sequence[TimerKey],
        effects: Sequence[Effect] | None,
    ) -> None:
        self.seq += 1

    def close(self) -> None: ...


def read(path: Path) -> tuple[dict[str, Any], Iterator[dict[str, Any]]]:
    """Return the header and an iterator over the steps.

    Raises OtherSchema, or CorruptJournal with file and line if a line isn't valid. An incomplete
    last line is ignored.
    """
    rows = _header_and_steps(path)
    header = next(rows)  # from now on the file is closed with `rows`, even if no step is read
    schema = header.get("schema")
    if schema == FIRST_SCHEMA:
        return modern_header(header), modern_steps(rows)
    if schema != SCHEMA:
        raise OtherSchema(
            f"{path.name} has schema {schema}, but this version reads {SCHEMA}; "
            "read it with the version that wrote it, or run its condition again"
        )
    return header, rows


def _header_and_steps(path: Path) -> Iterator[dict[str, Any]]:
    chain = b""
    with path.open("rb") as file:
        try:
            header = {**orjson.loads(file.readline())["header"]}
        except (orjson.JSONDecodeError, KeyError, TypeError) as error:
            raise CorruptJournal(f"{path.name} has no header: {error}") from None
        yield header
        for number, line in enumerate(file, start=2):
            if not line.endswith(b"\n"):
                return
            start, stop = len(b'{"step":'), line.rfind(b',"chain":"')
            chain = blake2b(chain + line[start:stop], digest_size=8).digest()
            try:
                row = orjson.loads(line)
                if row["chain"] != chain.hex():
                    raise CorruptJournal(
                        f"{path.name}, line {number}: the hash doesn't match; the file was"
                        " changed, or lines are missing"
                    )
                yield row["step"]
            except (orjson.JSONDecodeError, KeyError, TypeError) as error:
                raise CorruptJournal(f"{path.name}, line {number}: not a step ({error})") from None
