"""Simulates the near future of the server's link, to learn what rate fair sharing will allow.

Three kinds of transfers share the link max-min fairly in that simulation:

- those that are promised, from their promised start to their promised end;
- those of the assignments that are about to be sent, until their bytes have passed;
- those of assignments that are expected to follow, when updates have freed their slots.

Only the last kind is a guess, and a round that waits for all its updates has none of it. Times are
in seconds, and rates in bytes per second.
"""

from collections.abc import Callable, Iterator, Mapping
from heapq import heappop, heappush
from itertools import count
from math import inf
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from flame.config.fleet.faults import Direction
from flame.core.shared_link import SharedLink
from flame.core.time import in_seconds, seconds
from flame.roles.timing.job_phases import Trip
from flame.roles.timing.job_times import OwnLinks


class Transfer(NamedTuple):
    """A promised transfer. limit: the rate of the client's own link."""

    direction: Direction
    start: float
    end: float
    limit: float


class Refill(NamedTuple):
    """How the server is expected to go on.

    every: after so many updates it sends as many assignments; None if it sends none in time.
    arrived: how many of these updates have come already.
    trips: what it then asks for; None to ask the same clients for the same again.
    """

    every: int | None
    arrived: int = 0
    trips: Iterator[Trip] | None = None


class _Flight(NamedTuple):
    """ready: returns the stamp of the upload for that of the download's arrival; None if the trip
    is only expected.
    """

    trip: Trip
    ready: Callable[[int], int | None] | None = None


class LinkLookahead:
    """One such simulation. rates: of the directions that have a limit."""

    def __init__(
        self, now: float, rates: Mapping[Direction, float], own: OwnLinks, refill: Refill
    ) -> None:
        self._now, self._rates, self._own, self._refill = now, rates, own, refill
        self._links = {way: SharedLink[_Flight](rate, digits=None) for way, rate in rates.items()}
        self._fair = {way: {now: rate} for way, rate in rates.items()}
        self._ends = dict.fromkeys(rates, inf)
        self._edges: dict[Direction, list[float]] = {way: [] for way in rates}
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._serials, self._latency = count(), in_seconds(own.latency)
        self._arrived: list[Trip] = []
        self._missing = (refill.every or 0) - refill.arrived
        self._unfinished = self._expected = 0

    def add_promise(self, trip: Trip, transfers: list[Transfer], due: float | None) -> None:
        for transfer in transfers:
            if transfer.end > max(self._now, transfer.start):
                self._at(max(self._now, transfer.start), self._occupy, transfer)
        if due is not None:
            self._at(max(self._now, due), self._arrive, _Flight(trip))

    def add_new(self, trip: Trip, ready: Callable[[int], int | None]) -> None:
        self._unfinished += 1
        self._at(self._now, self._start, "down", _Flight(trip, ready))

    def run(self, most_expected: int, *, whole: bool) -> None:
        """Go on until the new assignments have ended, or so many others were expected.

        whole: whether to go on after the new ones too, for those that will follow.
        """
        while (whole or self._unfinished) and self._expected < most_expected:
            way = min(self._ends, key=self._ends.__getitem__)
            if self._events and self._events[0][0] < self._ends[way]:
                self._now, _, handle, arguments = heappop(self._events)
                handle(*arguments)
            elif self._ends[way] < inf:
                self._now = self._ends[way]
                self._finish(way, self._links[way].finish())
            else:
                break

    def fair_rates(self, way: Direction) -> FairRates:
        """Return the rates so far. Their mean stands for all later times."""
        fair = self._fair[way] | {self._now: self._rates[way]}
        times, rates = np.array(list(fair)), np.array(list(fair.values()))
        if len(times) > 1:
            rates[-1] = np.cumsum(rates[:-1] * np.diff(times))[-1] / (times[-1] - times[0])
        return FairRates(times, rates)

    def edges(self, way: Direction) -> Floats:
        """Return the times at which the new transfers begin and end."""
        return np.array(self._edges[way])

    def _at(self, time: float, handle: Callable[..., None], *arguments: Any) -> None:
        heappush(self._events, (time, next(self._serials), handle, arguments))

    def _changed(self, way: Direction, flight: _Flight | None = None) -> None:
        link = self._links[way]
        self._fair[way][self._now] = min(link.level, self._rates[way])
        end = link.next_end()
        self._ends[way] = inf if end is None else end
        if flight is not None and flight.ready is not None:
            self._edges[way].append(self._now)

    def _occupy(self, transfer: Transfer) -> None:
        self._links[transfer.direction].occupy(self._now, transfer.limit)
        self._changed(transfer.direction)
        self._at(transfer.end, self._vacate, transfer)

    def _vacate(self, transfer: Transfer) -> None:
        self._links[transfer.direction].vacate(self._now, transfer.limit)
        self._changed(transfer.direction)

    def _start(self, way: Direction, flight: _Flight) -> None:
        trip = flight.trip
        size = trip.down_bytes if way == "down" else trip.up_bytes
        alone = self._own.duration(way, trip, seconds(self._now), size)
        if way not in self._links or not size:
            self._pass_on(way, flight, self._now + in_seconds(alone))
            return
        self._links[way].start(self._now, size, own_rate(size, alone, self._rates[way]), 1, flight)
        self._changed(way, flight)

    def _finish(self, way: Direction, flight: _Flight) -> None:
        self._changed(way, flight)
        self._pass_on(way, flight, self._now)

    def _pass_on(self, way: Direction, flight: _Flight, end: float) -> None:
        arrives = end + self._latency + in_seconds(flight.trip.terms.latency_ns)
        if way == "up":
            self._at(arrives, self._arrive, flight)
        elif flight.ready is None:
            self._at(arrives + in_seconds(flight.trip.work_ns), self._start, "up", flight)
        elif (ready := flight.ready(seconds(arrives))) is not None:
            self._at(max(self._now, in_seconds(ready)), self._start, "up", flight)
        else:
            self._unfinished -= 1

    def _arrive(self, flight: _Flight) -> None:
        self._unfinished -= flight.ready is not None
        every, _, others = self._refill
        if every is None:
            return
        self._arrived.append(flight.trip)
        self._missing -= 1
        if self._missing > 0:
            return
        # Nothing is known here of the updates that had come before, so the others stand for them.
        for place in range(every):
            trip = next(others) if others else self._arrived[place % len(self._arrived)]
            self._at(self._now, self._start, "down", _Flight(trip))
        self._arrived, self._missing = [], every
        self._expected += every


def own_rate(size: int, alone_ns: int, most: float) -> float:
    """Return the mean rate of a transfer that takes so long by itself, and at most `most`."""
    return min(size / in_seconds(alone_ns), most) if alone_ns else most


# ---- The rates that have been promised on one direction of the server's link.
#
# Every transfer books a rate for each moment of its time. The booked rates never add up to more
# than the link has, and a booking never changes. Times are in seconds, and rates in bytes per
# second.


Floats = NDArray[np.float64]
ROUNDING = 1e-6
"""Share of a transfer that may go unbooked, because stamps are whole nanoseconds."""


class FairRates(NamedTuple):
    """The rate that fair sharing is expected to allow a transfer, from each of the times on."""

    times: Floats
    rates: Floats


class Bookings:
    """rate: of the link."""

    def __init__(self, rate: float) -> None:
        self.rate = rate
        # The rate that is left from each edge to the next. After the last one, all is left.
        self._edges, self._left = np.zeros(1), np.full(1, rate)

    def keep_only(self, start: float, end: float) -> None:
        """Forget the past before `start`, and free what is booked after `end`."""
        last = self._split_at(max(start, end))
        first = max(0, int(np.searchsorted(self._edges, start, "right")) - 1)
        self._edges, self._left = self._edges[first : last + 1], self._left[first : last + 1]
        self._left[-1] = self.rate

    def split(self, times: Floats) -> None:
        """Let booked rates change at these times. Between two edges they are constant."""
        edges = np.union1d(self._edges, times)
        self._left = self._left[np.searchsorted(self._edges, edges, "right") - 1]
        self._edges = edges

    def book(self, start: float, size: int, limit: float, fair: FairRates) -> float:
        """Book a transfer, and return its end. limit: the rate of the client's own link.

        It gets its fair rate where that is left. What it then lacks, it takes from the earliest
        rate that nobody has booked, if need be after its fair end.
        """
        curve = _FairCurve(fair, start, limit)
        fair_end = curve.reaches(size)
        first = self._split_at(start)
        last = self._split_at(fair_end)
        edges, left = self._edges[first : last + 1], self._left[first:last]
        lengths = np.diff(edges)
        taken = np.minimum(np.diff(curve.passed(edges)), left * lengths)
        left -= np.minimum(taken / lengths, left)
        lacking = size - (float(np.cumsum(taken)[-1]) if len(taken) else 0.0)
        if lacking <= ROUNDING * size:
            return fair_end
        return max(fair_end, self._catch_up(first, lacking, limit, limit - taken / lengths))

    def _catch_up(self, first: int, size: float, limit: float, limits: Floats) -> float:
        """Book the earliest free rates from an edge on. limits: lower ones in the first parts."""
        rates = np.minimum(self._left[first:], limit)
        rates[: len(limits)] = np.clip(limits, 0.0, rates[: len(limits)])
        passed = np.append(0.0, np.cumsum(rates[:-1] * np.diff(self._edges[first:])))
        part = int(np.searchsorted(passed, size)) - 1
        end = float(self._edges[first + part] + (size - passed[part]) / rates[part])
        count = min(self._split_at(end) - first, part + 1)
        self._left[first : first + count] -= rates[:count]
        return end

    def _split_at(self, time: float) -> int:
        """Return the number of the edge at a time, which is added if there is none."""
        place = int(np.searchsorted(self._edges, time))
        if place == len(self._edges) or self._edges[place] != time:
            self._edges = np.concatenate((self._edges[:place], [time], self._edges[place:]))
            self._left = np.concatenate((self._left[:place], self._left[max(place - 1, 0) :]))
        return place


class _FairCurve:
    """The bytes that one transfer would have passed by each time, at its fair rate."""

    def __init__(self, fair: FairRates, start: float, limit: float) -> None:
        first = max(0, int(np.searchsorted(fair.times, start, "right")) - 1)
        self._times = np.append(start, fair.times[first + 1 :])
        self._rates = np.minimum(fair.rates[first:], limit)
        self._passed = np.append(0.0, np.cumsum(self._rates[:-1] * np.diff(self._times)))

    def passed(self, times: Floats) -> Floats:
        parts = np.searchsorted(self._times, times, "right") - 1
        return np.asarray(self._passed[parts] + (times - self._times[parts]) * self._rates[parts])

    def reaches(self, size: int) -> float:
        part = int(np.searchsorted(self._passed, size)) - 1
        return float(self._times[part] + (size - self._passed[part]) / self._rates[part])
