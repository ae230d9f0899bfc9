"""Measures a connection to the broker, so that a slow link isn't taken for a dead one.

A worker must be able to send 32 kB and a 256th of its update within `limits.grace_s`.
"""

from dataclasses import dataclass, field
from typing import NamedTuple

from paho.mqtt.client import Client

from flame.core.time import SECOND

SMALLEST_PACKET = 16 << 10
"""Bytes. Headers add a hundredth to such a packet."""
MOST_PACKETS = 256
"""Packets of one message, unless `chunk_bytes` demands more: brokers queue only so many."""


class Arriving(NamedTuple):
    """How many bytes of an unfinished transfer are there, and about how many it has."""

    done: int = 0
    total: int = 0


@dataclass(slots=True)
class Gauge:
    """What a link has measured. Times are monotonic ns.

    round_trip: the shortest time that the broker took to answer; 0 before its first answer.
    partial: bytes so far of the packet that is being read from the socket.
    idle_beats: heartbeats since anything was delivered, or a large packet has moved. Unlike a
        time, this doesn't grow while the process is suspended.
    """

    round_trip: int = 0
    partial: int = 0
    idle_beats: int = 0
    _bytes_per_second: int = 2 * SMALLEST_PACKET
    _unanswered: dict[int, tuple[int, int]] = field(default_factory=dict)

    def sent(self, packet_id: int, nbytes: int, at: int) -> None:
        self._unanswered[packet_id] = nbytes, at

    def acknowledged(self, packet_id: int, at: int) -> None:
        if (sent := self._unanswered.pop(packet_id, None)) is None:
            return  # a heartbeat, or the answer came before `sent`
        nbytes, took = sent[0], max(1, at - sent[1])
        self.round_trip = min(self.round_trip or took, took)
        if nbytes >= SMALLEST_PACKET:
            self._bytes_per_second = nbytes * SECOND // took
            self.idle_beats = 0

    def packet_bytes(self, message_bytes: int) -> int:
        """Return the size of packets that reach the broker within a second.

        Heartbeats wait behind an upload, so its packets have to show that the sender is alive.
        """
        return max(self._bytes_per_second, SMALLEST_PACKET, -(-message_bytes // MOST_PACKETS))


class GaugedClient(Client):
    """Paho's client, which has no public way to see a packet before all of it is there."""

    gauge: Gauge

    def _sock_recv(self, bufsize: int) -> bytes:
        """bufsize: what is missing of the packet."""
        data = super()._sock_recv(bufsize)
        self.gauge.partial = self.gauge.partial + len(data) if 0 < len(data) < bufsize else 0
        if self.gauge.partial:
            self.gauge.idle_beats = 0
        if data:
            self._ping_t = 0.0  # the answer to a ping may wait behind a long download
        return data
