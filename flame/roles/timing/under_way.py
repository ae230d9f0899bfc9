"""How much work the open jobs have done, without a look at each of them at every close.

A job's work grows at a steady rate while it computes. So between two beginnings or ends of such
spans, the sum is a straight line: slope x stamp + offset. These are integers, since floats would
leave a remainder of each job that has ended.
"""

from collections.abc import Callable
from heapq import heappop, heappush
from itertools import takewhile

from flame.roles.roster import Roster, Row

ONE = 1 << 128
"""Stands for one pass or FLOP."""


class WorkUnderWay:
    """The passes or the FLOPs that open jobs have spent."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._lines: dict[int, tuple[int, int]] = {}
        self._bends: list[tuple[int, int, int]] = []
        """A heap of the stamps at which a job's slope changes, with its id and that change."""
        self._slope = self._offset = self._total = self._next_id = 0

    def end(self, row: Row) -> None:
        slope, offset = self._lines.pop(row.id, (0, 0))
        self._slope -= slope
        self._offset -= offset

    def change(self, stamp: int, planned: Callable[[Row], float]) -> int:
        """Return by how much the sum has grown since the last call. planned: a job's whole work."""
        newest_first = reversed(self._roster.open.values())
        for row in takewhile(lambda row: row.id >= self._next_id, newest_first):
            self._begin(row, planned(row))
        self._next_id = self._roster.next_id
        while self._bends and self._bends[0][0] <= stamp:
            self._bend(*heappop(self._bends))
        before, self._total = self._total, round((self._slope * stamp + self._offset) / ONE)
        return self._total - before

    def _begin(self, row: Row, work: float) -> None:
        rate = int(work * ONE) // max(self._roster.work_ns(row), 1)
        self._lines[row.id] = 0, 0
        for span in self._roster.spans(row):
            if span.phase == "computing":
                heappush(self._bends, (span.begin_ns, row.id, rate))
                heappush(self._bends, (span.end_ns, row.id, -rate))

    def _bend(self, stamp: int, job: int, rate: int) -> None:
        if job in self._lines:
            slope, offset = self._lines[job]
            self._lines[job] = slope + rate, offset - rate * stamp
            self._slope += rate
            self._offset -= rate * stamp
