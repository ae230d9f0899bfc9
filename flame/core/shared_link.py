"""A link that transfers share max-min fairly, as TCP connections roughly do.

Each transfer has a weight and a limit, the rate of its own line. The link gives every unit of
weight the same rate, the *level*, except to transfers whose limit is lower. What those leave raises
the level of the others.

The level changes whenever a transfer starts or ends, and updating each of them would take n^2
steps. So, as in fair queueing, progress is counted on clocks that many share. Transfers with the
same limit per weight form a group, whose clock counts the bytes that a unit of weight has got. It
runs at the group's limit or with the link's clock, and a transfer ends at a fixed reading of it. An
event costs O(log n), and as much again for each group that the level passes. Limits may be rounded
to a few digits, which bounds the number of groups whatever n is.
"""

from bisect import bisect_left
from dataclasses import dataclass, field
from heapq import heappop, heappush
from math import inf
from operator import attrgetter


@dataclass(slots=True)
class _Group[Item]:
    """transfers: a heap of (reading at its end, serial, weight, item).

    offset: of its clock against the one that it runs with.
    entry: serial of its valid entry in the link's heaps.
    occupants: number of its transfers without a size.
    """

    limit: float
    is_limited: bool
    offset: float = 0.0
    weight: float = 0.0
    entry: int = 0
    occupants: int = 0
    transfers: list[tuple[float, int, float, Item]] = field(default_factory=list)


class SharedLink[Item]:
    """Times are in seconds and must not decrease. Rates are in bytes per second, and finite.

    digits: to which limits are rounded; None to leave them as they are.
    """

    def __init__(self, rate: float, digits: int | None = 3) -> None:
        self._rate, self._digits = rate, digits
        self._now = self._clock = 0.0
        self._serial = 0
        # By rising limit. The first `_limited` of them run at their limits, and use `_used`.
        self._groups: list[_Group[Item]] = []
        self._limited, self._used, self._sharing = 0, 0.0, 0.0
        # The first end in each group: a time if it is limited, else a reading of the link's clock.
        self._ends: dict[bool, list[tuple[float, int, _Group[Item]]]] = {True: [], False: []}

    def start(self, now: float, nbytes: float, limit: float, weight: float, item: Item) -> None:
        """Add a transfer. Those that end before `now` must have been taken by `finish`."""
        self._advance(now)
        group = self._group(limit / weight)
        self._serial += 1
        end = self._reading(group) + nbytes / weight
        heappush(group.transfers, (end, self._serial, weight, item))
        self._weigh(group, weight)
        self._schedule(group)
        self._balance()

    def occupy(self, now: float, limit: float) -> None:
        """Add a transfer of weight 1 that has no size, and lasts until `vacate`."""
        self._advance(now)
        group = self._group(limit)
        group.occupants += 1
        self._weigh(group, 1)
        self._balance()

    def vacate(self, now: float, limit: float) -> None:
        self._advance(now)
        group = self._group(limit)
        group.occupants -= 1
        self._leave(group, 1)

    def next_end(self) -> float | None:
        """Return when the next transfer ends unless another starts; None if there is none."""
        first = self._first()
        return None if first is None else first[0]

    def finish(self) -> Item:
        """Go on to `next_end`, and return the transfer that ends there."""
        first = self._first()
        assert first is not None
        at, _, group = first
        self._advance(at)
        _, _, weight, item = heappop(group.transfers)
        self._leave(group, weight)
        return item

    @property
    def level(self) -> float:
        """The rate of a unit of weight that its own limit doesn't hold back."""
        if self._limited == len(self._groups):
            return inf if self._used <= self._rate else 0.0
        return (self._rate - self._used) / self._sharing

    def _group(self, limit: float) -> _Group[Item]:
        """Return the group of a limit per weight, which is added if there is none."""
        if self._digits is not None:
            limit = float(f"{limit:.{self._digits}g}")
        place = self._place(limit)
        if place == len(self._groups) or self._groups[place].limit != limit:
            self._groups.insert(place, _Group(limit, is_limited=place < self._limited))
            self._limited += place < self._limited
        return self._groups[place]

    def _leave(self, group: _Group[Item], weight: float) -> None:
        self._weigh(group, -weight)
        self._schedule(group)
        if not group.transfers and not group.occupants:
            del self._groups[self._place(group.limit)]
            self._limited -= group.is_limited
        if not self._groups:  # so that rounding errors don't add up
            self._clock = self._used = self._sharing = 0.0
            self._ends = {True: [], False: []}
        self._balance()

    def _place(self, limit: float) -> int:
        return bisect_left(self._groups, limit, key=attrgetter("limit"))

    def _advance(self, now: float) -> None:
        if now > self._now and self._limited < len(self._groups):
            self._clock += (now - self._now) * self.level
        self._now = max(now, self._now)

    def _reading(self, group: _Group[Item]) -> float:
        return group.offset + (group.limit * self._now if group.is_limited else self._clock)

    def _weigh(self, group: _Group[Item], more: float) -> None:
        group.weight += more
        if group.is_limited:
            self._used += more * group.limit
        else:
            self._sharing += more

    def _schedule(self, group: _Group[Item]) -> None:
        group.entry = self._serial = self._serial + 1
        if group.transfers:
            end = group.transfers[0][0] - group.offset
            key = end / group.limit if group.is_limited else end
            heappush(self._ends[group.is_limited], (key, group.entry, group))

    def _first(self) -> tuple[float, int, _Group[Item]] | None:
        found = []
        for is_limited, ends in self._ends.items():
            while ends and ends[0][1] != ends[0][2].entry:
                heappop(ends)
            if ends:
                key, entry, group = ends[0]
                at = key if is_limited else self._now + (key - self._clock) / self.level
                found.append((max(at, self._now), entry, group))
        return min(found, default=None)

    def _balance(self) -> None:
        """Make exactly those groups limited whose limit is below the level."""
        groups = self._groups
        while self._limited and groups[self._limited - 1].limit > self.level:
            self._limited -= 1
            self._switch(groups[self._limited])
        while self._limited < len(groups) and groups[self._limited].limit < self.level:
            self._switch(groups[self._limited])
            self._limited += 1

    def _switch(self, group: _Group[Item]) -> None:
        reading, weight = self._reading(group), group.weight
        self._weigh(group, -weight)
        group.is_limited = not group.is_limited
        self._weigh(group, weight)
        group.offset += reading - self._reading(group)
        self._schedule(group)
