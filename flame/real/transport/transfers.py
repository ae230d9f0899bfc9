"""Follows the transfers between the server and its workers, to show the long ones. No IO."""

from dataclasses import dataclass

from flame.config.fleet.faults import Direction
from flame.core.time import SECOND, in_seconds
from flame.real.transport.gauge import Arriving

LONG = 5 * SECOND
"""A transfer is shown once it has taken so long."""
PAUSE = 10 * SECOND
"""Between two reports."""
SHOWN = 3
VERBS = {"down": "downloads", "up": "uploads"}


@dataclass(slots=True)
class _Transfer:
    """first, last: (ns, bytes) when it was first seen, and when it last moved."""

    first: tuple[int, int]
    last: tuple[int, int]
    total: int

    @property
    def duration(self) -> int:
        return self.last[0] - self.first[0]

    def __str__(self) -> str:
        mbit = 8e-6 * (self.last[1] - self.first[1]) / in_seconds(self.duration)
        return f"{self.last[1] / 1e6:.2f} of {self.total / 1e6:.2f} MB at {mbit:.2f} Mbit/s"


class Transfers:
    """moved: when a transfer last made progress, in ns."""

    def __init__(self) -> None:
        self.moved = self._reported = 0
        self._open: dict[tuple[str, Direction], _Transfer] = {}

    def saw(self, worker: str, direction: Direction, arriving: Arriving, now: int) -> None:
        """Note how far a worker's current download or upload is."""
        key, place = (worker, direction), (now, arriving.done)
        known = self._open.get(key)
        if arriving.done <= 0:
            self._open.pop(key, None)
        elif known is None or arriving.done < known.last[1]:
            self._open[key] = _Transfer(place, place, arriving.total)
        elif arriving.done > known.last[1]:
            known.last, known.total, self.moved = place, arriving.total, now

    def report(self, now: int) -> str | None:
        """Describe the long transfers; None if none is moving, or if it is too soon."""
        long = [
            f"`{worker}` {VERBS[direction]} {each}"
            for (worker, direction), each in self._open.items()
            if each.duration >= LONG and now - each.last[0] < LONG
        ]
        if not long or now - self._reported < PAUSE:
            return None
        self._reported = now
        more = f"; {len(long) - SHOWN} more transfers" if len(long) > SHOWN else ""
        return "; ".join(long[:SHOWN]) + more
