"""How much the open jobs have spent, without a look at each of them at every close.

A job spends at a steady rate in each of its phases. So between two beginnings or ends of such
spans, the sum is a straight line: slope x stamp + offset. These are integers, since floats would
leave a remainder of each job that has ended.
"""

from collections.abc import Callable, Mapping
from heapq import heappop, heappush
from itertools import takewhile

from flame.core.spans import JobPhase
from flame.roles.roster import Assignment, Roster

ONE = 1 << 128
"""Stands for one pass, FLOP or joule."""

Rates = Mapping[JobPhase, int]
"""What a job spends in a ns of each phase, in parts of `ONE`."""


def rate(amount: float, ns: int) -> int:
    return int(amount * ONE) // max(ns, 1)


class WorkUnderWay:
    """The passes, the FLOPs or the joules that open jobs have spent."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._lines: dict[int, tuple[int, int]] = {}
        self._bends: list[tuple[int, int, int]] = []
        """A heap of the stamps at which a job's slope changes, with its id and that change."""
        self._slope = self._offset = self._next_id = 0

    def end(self, row: Assignment) -> None:
        slope, offset = self._lines.pop(row.id, (0, 0))
        self._slope -= slope
        self._offset -= offset

    def until(self, stamp: int, rates: Callable[[Assignment], Rates]) -> float:
        """Return the sum at a stamp, which is no earlier than that of the last call."""
        newest_first = reversed(self._roster.open.values())
        for row in takewhile(lambda row: row.id >= self._next_id, newest_first):
            self._begin(row, rates(row))
        self._next_id = self._roster.next_id
        while self._bends and self._bends[0][0] <= stamp:
            self._bend(*heappop(self._bends))
        return (self._slope * stamp + self._offset) / ONE

    def _begin(self, row: Assignment, rates: Rates) -> None:
        self._lines[row.id] = 0, 0
        for span in self._roster.times.spans(row):
            if slope := rates.get(span.phase):
                heappush(self._bends, (span.begin_ns, row.id, slope))
                heappush(self._bends, (span.end_ns, row.id, -slope))

    def _bend(self, stamp: int, job: int, change: int) -> None:
        if job in self._lines:
            slope, offset = self._lines[job]
            self._lines[job] = slope + change, offset - change * stamp
            self._slope += change
            self._offset -= change * stamp
