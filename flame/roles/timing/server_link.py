"""The server's link, which all transfers share (docs/devices.md#the-servers-link).

True fair sharing would move the due of an update whenever another transfer starts, and a due is a
promise. So an `LinkLookahead` says which rates fair sharing will allow, and each transfer then
books its rate, as far as earlier ones have left it (`Bookings`). A wrong outlook makes the shares
unfair, but never exceeds the link.

A client's trace limits a transfer to the mean rate that it would have alone. Where the rate changes
tenfold, each part has its own mean. A cancelled assignment keeps its booking until the other
promised transfers have ended.
"""

from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle

from flame.config.fleet.faults import Direction
from flame.config.fleet.wan import Wan
from flame.core.time import in_seconds, seconds
from flame.roles.timing.job_phases import Trip
from flame.roles.timing.job_times import OwnLinks
from flame.roles.timing.link_lookahead import (
    Bookings,
    FairRates,
    LinkLookahead,
    Refill,
    Transfer,
    own_rate,
)

GENERATIONS = 4
"""An outlook ends when it has expected so many assignments for each one that is in flight."""
OUTLOOKS = 10
"""An outlook is used until one in so many of the assignments in flight has been replaced."""


@dataclass(slots=True)
class _Promise:
    """due: of the update, in seconds; None if none will come."""

    trip: Trip
    transfers: list[Transfer] = field(default_factory=list)
    due: float | None = None


class ServerLink:
    """Times the transfers of a run whose server has a limit in one direction or in both."""

    def __init__(self, wan: Wan, own: OwnLinks) -> None:
        self._own = own
        self._bookings = {way: Bookings(mbit * 1e6 / 8) for way, mbit in wan.server_mbits.items()}
        self._fair: dict[Direction, FairRates] = {}
        self._promises: dict[str, _Promise] = {}
        self._recent = deque[Trip]()
        self._until_outlook = 0

    def expect(
        self,
        stamp: int,
        trips: Sequence[Trip],
        ready: Callable[[Trip, int], int | None],
        at_work: Collection[str],
        refill: Refill,
        *,
        has_others: bool,
    ) -> None:
        """Prepare for the transfers of trips that all begin at `stamp`.

        ready: returns when a trip's upload starts, given when its download arrives; None if never.
        at_work: the clients whose earlier assignments are still open.
        has_others: whether other clients than these can be selected later.
        """
        now, in_flight = in_seconds(stamp), len(at_work) + len(trips)
        self._recent.extend(trips)
        while len(self._recent) > in_flight:
            self._recent.popleft()
        self._until_outlook -= len(trips)
        if self._until_outlook > 0 and at_work:
            return
        self._keep_only(now, at_work)
        if has_others:
            refill = refill._replace(trips=cycle(self._recent))
        rates = {way: bookings.rate for way, bookings in self._bookings.items()}
        outlook = LinkLookahead(now, rates, self._own, refill)
        for promise in self._promises.values():
            outlook.add_promise(promise.trip, promise.transfers, promise.due)
        for trip in trips:
            outlook.add_new(trip, partial(ready, trip))
        is_reused = refill.every is not None and refill.every < in_flight // OUTLOOKS
        self._until_outlook = in_flight // OUTLOOKS if is_reused else 0
        outlook.run(GENERATIONS * in_flight, whole=is_reused)
        for way, bookings in self._bookings.items():
            self._fair[way] = outlook.fair_rates(way)
            bookings.split(outlook.edges(way))

    def _keep_only(self, now: float, at_work: Collection[str]) -> None:
        """Forget assignments that have ended. What a cancelled one has booked is free again from
        the end of the last transfer that is still promised.
        """
        self._promises = {node: each for node, each in self._promises.items() if node in at_work}
        transfers = [each for promise in self._promises.values() for each in promise.transfers]
        for way, bookings in self._bookings.items():
            ends = (each.end for each in transfers if each.direction == way)
            bookings.keep_only(now, max(ends, default=now))

    def duration(self, way: Direction, trip: Trip, start: int, size: int, alone_ns: int) -> int:
        """Book a transfer of an expected trip, and return its ns. alone_ns: on its own link."""
        if way == "down":
            self._promises[trip.node] = _Promise(trip)
        promise, bookings, duration = self._promises[trip.node], self._bookings.get(way), alone_ns
        if bookings is not None and size:
            parts, now, is_slowed = self._own.even_parts(way, trip, start, size), start, False
            for part in parts:
                own_ns = self._own.duration(way, trip, now, part) if parts[1:] else alone_ns
                begins, limit = in_seconds(now), own_rate(part, own_ns, bookings.rate)
                ends = bookings.book(begins, part, limit, self._fair[way])
                promise.transfers.append(Transfer(way, begins, ends, limit))
                is_slowed |= (shared_ns := seconds(ends - begins)) > own_ns
                now += max(own_ns, shared_ns)
            if is_slowed:  # otherwise the parts would only add their rounding
                duration = max(alone_ns, now - start)
        if way == "up":
            promise.due = in_seconds(start + duration + self._own.latency + trip.terms.latency_ns)
        return duration
