"""Copies named bytes from one host to another: initial weights, and a worker's records. No network.

    Copy     Request(1, no parts)             Request(2)                       Request(3, nothing)
    Source                        Served(1)              Part, ..., Served(2)

Each request says where to continue, so any packet may be lost or come twice.
"""

import zlib
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from pydantic import NonNegativeInt, TypeAdapter

PART_BYTES = 1 << 15
PARTS = 96
"""Most parts for one request, as brokers drop what they can't queue."""
BRISK_S = 2.0
"""Requests tell the source to keep waiting, so a link that takes longer is asked for less."""


@dataclass(frozen=True)
class Request:
    """wanted: the first missing byte, by name. parts: how many to send."""

    number: int
    wanted: dict[str, NonNegativeInt]
    parts: NonNegativeInt


@dataclass(frozen=True)
class PartHeader:
    """Precedes the bytes from `start` on. size: of the whole."""

    name: str
    start: int
    size: int


Head = Request | PartHeader | int
"""A number says that this request is served."""
_HEADS: TypeAdapter[Head] = TypeAdapter(Head)


def _encode(head: Head, data: bytes | memoryview = b"") -> bytes:
    return _HEADS.dump_json(head) + b"\n" + zlib.compress(data, 1)


def _decode(packet: bytes) -> tuple[Head, bytes]:
    head, _, data = packet.partition(b"\n")
    try:
        return _HEADS.validate_json(head), zlib.decompressobj().decompress(data, PART_BYTES)
    except ValueError, zlib.error:
        raise ValueError("a packet of a transfer is invalid") from None


class CopySender:
    """The sending end. find: returns the bytes of a name; none for what it may not send."""

    def __init__(self, find: Callable[[str], bytes | memoryview], chunk_bytes: int) -> None:
        self._find, self._part_bytes = find, min(chunk_bytes, PART_BYTES)
        self.last = PartHeader("", 0, 0)
        self.is_done = False

    def answer(self, packet: bytes) -> list[bytes]:
        """Return the packets that answer a request. Raises ValueError if it is invalid."""
        request, _ = _decode(packet)
        if not isinstance(request, Request):
            return []
        self.last, self.is_done = PartHeader("", 0, 0), not request.wanted
        return [*islice(self._parts(request), min(request.parts, PARTS)), _encode(request.number)]

    def _parts(self, request: Request) -> Iterator[bytes]:
        for name, first in request.wanted.items():
            data = self._find(name)
            for start in range(first, max(len(data), 1), self._part_bytes):
                self.last = PartHeader(name, start, len(data))
                yield _encode(self.last, data[start : start + self._part_bytes])


class CopyReceiver:
    """The receiving end. It asks for one batch of names after the other, and writes each to that
    name in the folder `aside`. `batches` goes on when the last batch is there.
    """

    def __init__(self, batches: Iterator[Iterable[str]], aside: Path) -> None:
        self._batches, self._aside = filter(None, batches), aside
        self._wanted = dict.fromkeys(next(self._batches), 0)
        self._number = self._parts = self.received = 0
        self._asked = self._heard = float("-inf")
        self.is_done = False

    def take(self, packet: bytes, now: float) -> list[bytes]:
        """Handle a packet, and return the next request. Raises ValueError if it is invalid."""
        head, data = _decode(packet)
        self._heard, self.received = now, self.received + len(packet)
        if isinstance(head, PartHeader) and self._wanted.get(head.name) == head.start:
            (path := self._aside / head.name).parent.mkdir(parents=True, exist_ok=True)
            with path.open("ab") as file:
                self._wanted[head.name] += file.write(data)
            if self._wanted[head.name] >= head.size:
                del self._wanted[head.name]
        if head != self._number:
            return []
        self._wanted = self._wanted or dict.fromkeys(next(self._batches, ()), 0)
        self._number, self.is_done = self._number + 1, not self._wanted
        parts = 2 * self._parts if now - self._asked < BRISK_S else self._parts // 2
        self._parts = min(max(parts, 1), PARTS)
        return self._ask(now)

    def overdue(self, now: float, grace_s: float) -> list[bytes]:
        """Return the request again if nothing comes; the first one soon, as it is for no parts."""
        pause = grace_s if self._parts else BRISK_S / 4
        return self._ask(now) if now - max(self._asked, self._heard) > pause else []

    def _ask(self, now: float) -> list[bytes]:
        self._asked, wanted = now, dict(islice(self._wanted.items(), PARTS))
        return [_encode(Request(self._number, wanted, self._parts))]
