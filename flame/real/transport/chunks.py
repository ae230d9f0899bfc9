"""Splits long messages into chunks, and joins them again. No IO.

    "FLC" | version, 1 | sender, 8 | sequence, 4 | index, 4 | count, 4 | length, 8

followed by the piece itself. The 32 bytes of the header keep the alignment of the content.

The header says which message a chunk belongs to (sender and sequence number), the index and number
of pieces, and the length. There is no checksum, since TCP has one. Chunks may arrive in any order
and repeatedly. Completed messages are remembered, so each is returned once; older ones are dropped.
The sender is a digest of run, node and incarnation, so it is unique to a process.

Unfinished messages are limited in number, size and time without progress. If one is dropped, this
is reported, and its sender sends it again (`real.transport.session`). No memory is reserved for
chunks that haven't arrived.
"""

import struct
from collections import OrderedDict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from hashlib import blake2b

from flame.runtime.codec import Buffer

VERSION = 2
MAGIC = b"FLC"
OPEN_MESSAGES = 256
OPEN_BYTES = 1 << 30
OPEN_SECONDS = 60.0
REMEMBERED = 16_384
CHUNK_COST = 256
"""Memory overhead per chunk in bytes, so that empty chunks count too."""

_FIELDS = struct.Struct(">3sB8sIIIQ")
HEADER = _FIELDS.size
"""Size of the header."""

MessageId = tuple[bytes, int]


class ChunkError(ValueError):
    """An invalid chunk. str() says why."""


@dataclass(slots=True)
class Chunk:
    """One piece of a message."""

    id: MessageId
    index: int
    count: int
    piece: memoryview


def sender_of(run: str, name: str, incarnation: str) -> bytes:
    """Return 8 bytes that identify a sending process."""
    return blake2b("\0".join((run, name, incarnation)).encode(), digest_size=8).digest()


def split(
    data: Iterable[Buffer], sender: bytes, sequence: int, piece_bytes: int
) -> Iterator[bytes]:
    """Yield chunks with at most `piece_bytes` of the data each; one chunk for empty data.

    The data is copied only when the first chunk is needed.
    """
    parts = [*data]
    size = sum(memoryview(part).nbytes for part in parts)
    if size <= piece_bytes:  # one copy instead of two
        yield b"".join([_FIELDS.pack(MAGIC, VERSION, sender, sequence, 0, 1, size), *parts])
        return
    whole, count = memoryview(b"".join(parts)), -(-size // piece_bytes)
    for index in range(count):
        piece = whole[index * piece_bytes : (index + 1) * piece_bytes]
        head = _FIELDS.pack(MAGIC, VERSION, sender, sequence, index, count, len(piece))
        yield head + piece


def parse(frame: Buffer) -> Chunk:
    """Parse a chunk. Raises ChunkError if it is invalid."""
    if len(frame) < HEADER:
        raise ChunkError(f"{len(frame)} bytes are too short for a chunk")
    magic, version, sender, sequence, index, count, length = _FIELDS.unpack_from(frame)
    if magic != MAGIC:
        raise ChunkError(f"a chunk starts with {MAGIC!r}, but this one with {magic!r}")
    if version != VERSION:
        raise ChunkError(
            f"chunk format {version}, but this program uses {VERSION}; install the same version of"
            " flame-fl everywhere"
        )
    piece = memoryview(frame)[HEADER:]
    if len(piece) != length:
        raise ChunkError(f"truncated chunk {index + 1} of {count}: {len(piece)} of {length} bytes")
    if index >= count:
        raise ChunkError(f"chunk {index + 1} of {count}")
    return Chunk((sender, sequence), index, count, piece)


@dataclass(slots=True)
class _Open:
    """An unfinished message. since: when its last new chunk came."""

    count: int
    since: float
    pieces: dict[int, memoryview] = field(default_factory=dict)
    nbytes: int = 0


@dataclass(slots=True)
class Reassembly:
    """Joins chunks to messages and returns each message once.

    messages, nbytes, seconds: limits on unfinished messages.
    remembered: number of finished messages remembered to detect duplicates.
    """

    messages: int = OPEN_MESSAGES
    nbytes: int = OPEN_BYTES
    seconds: float = OPEN_SECONDS
    remembered: int = REMEMBERED
    _open: OrderedDict[MessageId, _Open] = field(default_factory=OrderedDict)
    _held: int = 0
    _done: OrderedDict[MessageId, None] = field(default_factory=OrderedDict)
    _forgotten: dict[bytes, int] = field(default_factory=dict)

    def take(self, chunk: Chunk, now: float) -> Buffer | None:
        """Add a chunk. Returns the message if it is complete, else None.

        now: seconds of a monotonic clock.

        Raises ChunkError if the chunk contradicts an earlier one, or if an unfinished message had
        to be dropped, which may be this one.
        """
        sender, sequence = chunk.id
        if chunk.id in self._done or sequence <= self._forgotten.get(sender, -1):
            return None
        entry = self._open.get(chunk.id)
        if entry is None:
            entry = self._open[chunk.id] = _Open(chunk.count, now)
        if entry.count != chunk.count:
            raise ChunkError(
                f"a chunk says {chunk.count} chunks, but its message has {entry.count}"
            )
        if chunk.index not in entry.pieces:
            entry.pieces[chunk.index], entry.since = chunk.piece, now
            self._open.move_to_end(chunk.id)
            entry.nbytes += len(chunk.piece) + CHUNK_COST
            self._held += len(chunk.piece) + CHUNK_COST
        if len(entry.pieces) == entry.count:
            return self._finish(chunk.id, entry)
        self._make_room(now)
        return None

    def progress(self, key: MessageId) -> tuple[int, int]:
        """Return the bytes that an unfinished message has, and about how many it will have."""
        if (entry := self._open.get(key)) is None:
            return 0, 0
        done = entry.nbytes - CHUNK_COST * len(entry.pieces)
        return done, done * entry.count // len(entry.pieces)

    def _finish(self, key: MessageId, entry: _Open) -> Buffer:
        self._drop(key)
        self._done[key] = None
        if len(self._done) > self.remembered:
            (sender, sequence), _ = self._done.popitem(last=False)
            self._forgotten[sender] = max(sequence, self._forgotten.pop(sender, -1))
            if len(self._forgotten) > self.remembered:
                del self._forgotten[next(iter(self._forgotten))]
        if entry.count == 1:
            return entry.pieces[0]
        return b"".join([entry.pieces[index] for index in range(entry.count)])

    def _make_room(self, now: float) -> None:
        """Drop the oldest messages until all limits are met. Raises ChunkError if any was
        dropped.
        """
        dropped = []
        while self._open:
            key, oldest = next(iter(self._open.items()))
            over = len(self._open) > self.messages or self._held > self.nbytes
            if not over and now - oldest.since <= self.seconds:
                break
            self._drop(key)
            dropped.append(
                f"{len(oldest.pieces)} of {oldest.count} chunks after {now - oldest.since:.1f} s"
            )
        if dropped:
            raise ChunkError(
                f"dropped {len(dropped)} unfinished messages: {'; '.join(dropped[:5])}"
            )

    def _drop(self, key: MessageId) -> None:
        self._held -= self._open.pop(key).nbytes
