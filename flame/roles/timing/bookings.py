"""The rates that have been promised on one direction of the server's link.

Every transfer books a rate for each moment of its time. The booked rates never add up to more than
the link has, and a booking never changes. Times are in seconds, and rates in bytes per second.
"""

from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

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
