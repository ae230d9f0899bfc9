"""One direction of a testbed's network: a connection for each worker, over the server's link."""

from collections import defaultdict, deque
from dataclasses import dataclass
from math import ceil

from flame.config.fleet.faults import Direction
from flame.config.fleet.random_durations import lognormal, uniform
from flame.config.testbed import SlowStart, Testbed
from flame.core.shared_link import SharedLink
from flame.core.time import SECOND, in_seconds, seconds

BYTES_PER_MBIT = 125_000
UNLIMITED_MBIT = 1e9
FRAMING = 400
"""Bytes around a message, about: envelope, seal, topic and the headers of one TCP segment."""


@dataclass(slots=True)
class _Sending:
    """The message that has a worker's connection. parts: bytes and limit of each one to come."""

    start_s: float
    weight: float
    parts: deque[tuple[float, float]]


class SharedNetwork[Item]:
    """A connection carries one message after another. Times are in ns.

    draw: number of the sequence of random draws.
    """

    def __init__(self, testbed: Testbed, direction: Direction, draw: int) -> None:
        self._testbed, self._direction, self._draw = testbed, direction, draw
        self._link: SharedLink[str] = SharedLink(self._rate(testbed.server))
        self._queues: dict[str, deque[tuple[int, Item]]] = defaultdict(deque)
        self._sending: dict[str, _Sending] = {}
        self._windows = {
            name: TcpWindow(testbed.slow_start, direction, 2 * host.delay_s)
            for name, host in testbed.workers.items()
            if testbed.slow_start is not None
        }
        # A connection overshoots its line early in a run, and then knows how much that holds.
        self._stalls_s = {
            name: 2 * uniform(draw, direction, name) * getattr(host, f"{direction}_stall_s")
            for name, host in testbed.workers.items()
        }
        self._started = 0

    def send(self, now: int, worker: str, nbytes: int, item: Item) -> None:
        """Queue a message. Call `advance` first."""
        self._queues[worker].append((nbytes, item))
        if len(self._queues[worker]) == 1:
            self._start(in_seconds(now), worker)

    def next_end(self) -> int | None:
        """Return when to call `advance` next; None if the network is idle."""
        at = self._link.next_end()
        return None if at is None else ceil(at * SECOND)

    def advance(self, now: int) -> list[tuple[int, Item]]:
        """Return the messages that have been sent by now, each with the time of its arrival."""
        sent = []
        while (at := self.next_end()) is not None and at <= now:
            worker = self._link.finish()
            if self._sending[worker].parts:
                self._send_part(in_seconds(at), worker)
                continue
            nbytes, item = self._queues[worker].popleft()
            if window := self._windows.get(worker):
                window.sent(self._sending[worker].start_s, in_seconds(at), nbytes)
            delay_s = self._testbed.workers[worker].delay_s + self._testbed.server.message_s
            sent.append((at + seconds(delay_s), item))
            if self._queues[worker]:
                self._start(in_seconds(at), worker)
        return sent

    def _start(self, now_s: float, worker: str) -> None:
        self._started += 1
        luck = uniform(self._draw, self._direction, self._started)
        host = self._testbed.workers[worker]
        unevenness = getattr(self._testbed.server, f"{self._direction}_unevenness")
        weight = getattr(host, f"{self._direction}_weight") * lognormal(0.0, unevenness, luck)
        nbytes, _ = self._queues[worker][0]
        parts = deque(self._held_back(now_s, worker, nbytes))
        rest = nbytes - sum(part_bytes for part_bytes, _ in parts)
        parts.append((max(1, rest), self._rate(host)))
        self._sending[worker] = _Sending(now_s, weight, parts)
        self._send_part(now_s, worker)

    def _held_back(self, now_s: float, worker: str, nbytes: int) -> list[tuple[float, float]]:
        """Return bytes and limit of the first parts of a message, which TCP slows down."""
        window = self._windows.get(worker)
        if window is None:
            return []
        line_rate = self._rate(self._testbed.workers[worker])
        parts = []
        for flight in window.flights(now_s, nbytes):
            if (limit := flight / window.round_trip_s) < line_rate:
                parts.append((flight, limit))
        path_rate = min(line_rate, self._rate(self._testbed.server))
        overshoots = window.is_warm and nbytes > path_rate * window.round_trip_s
        if overshoots and (stall_s := self._stalls_s.pop(worker, 0.0)):
            # A stall is one byte that takes so long: it keeps the connection, but not the link.
            parts.append((1, 1 / stall_s))
        return parts

    def _send_part(self, now_s: float, worker: str) -> None:
        sending = self._sending[worker]
        nbytes, limit = sending.parts.popleft()
        self._link.start(now_s, nbytes, limit, sending.weight, worker)

    def _rate(self, host: object) -> float:
        return BYTES_PER_MBIT * (getattr(host, f"{self._direction}_mbit") or UNLIMITED_MBIT)


# ---- TCP's congestion window, as far as it holds back a message on a line with a long round trip.
#
# A sender has at most one window on its way, and doubles it with each round trip (slow start,
# RFC 5681). So a message leaves in *flights* of growing size, and its last part as fast as the line
# allows. While the connection is idle, the window is halved again and again (RFC 2861). Linux does
# that in steps, but heartbeats and receipts move them at random, so here it shrinks evenly.
#
# The simulation and the fit use this one model.


LEAST_TIMEOUT_S = 0.2
"""What Linux adds to the round trip, at least, for its retransmission timeout."""


@dataclass(slots=True)
class TcpWindow:
    """Of one direction of a worker's connection. Times are in seconds.

    nbytes: its size at `idle_since`.
    """

    slow_start: SlowStart
    direction: Direction
    round_trip_s: float
    nbytes: float = 0.0
    idle_since: float = 0.0

    def flights(self, now: float, nbytes: int) -> list[float]:
        """Begin a message. Returns the bytes of each flight that is followed by a wait."""
        timeouts = getattr(self.slow_start, f"{self.direction}_idle")
        if timeouts is not None:
            halved_after_s = timeouts * (self.round_trip_s + LEAST_TIMEOUT_S)
            self.nbytes *= 0.5 ** (max(0.0, now - self.idle_since) / halved_after_s)
        self.nbytes = max(self.nbytes, self.slow_start.first_bytes)
        flights, flight, left = [], self.nbytes, float(nbytes)
        while self.round_trip_s and left > flight:
            flights.append(flight)
            flight, left = 2 * flight, left - flight
        return flights

    @property
    def is_warm(self) -> bool:
        """Whether the present message began with much more than a first window."""
        return self.nbytes > 1.5 * self.slow_start.first_bytes

    def sent(self, start: float, end: float, nbytes: int) -> None:
        """End a message. The window grows to twice what was on its way in a round trip."""
        on_its_way = nbytes * self.round_trip_s / max(end - start, self.round_trip_s, 1e-9)
        grown = min(2 * on_its_way, self.nbytes + nbytes)
        self.nbytes, self.idle_since = max(self.nbytes, grown), end
