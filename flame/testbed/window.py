"""TCP's congestion window, as far as it holds back a message on a line with a long round trip.

A sender has at most one window on its way, and doubles it with each round trip (slow start,
RFC 5681). So a message leaves in *flights* of growing size, and its last part as fast as the line
allows. While the connection is idle, the window is halved again and again (RFC 2861). Linux does
that in steps, but heartbeats and receipts move them at random, so here it shrinks evenly.

The simulation and the fit use this one model.
"""

from dataclasses import dataclass

from flame.config.fleet.faults import Direction
from flame.config.testbed import SlowStart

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
