"""Limits on the wall time and the CPU time of a run, in both worlds."""

from contextlib import suppress
from time import monotonic

import psutil

LOOK_S = 1.0
"""Seconds between two sums of CPU time, each of which lists the processes of the machine."""


class Ceilings:
    """Counts from now on. CPU time is that of this process and of all that descend from it."""

    def __init__(self, wall_s: float | None, cpu_s: float | None) -> None:
        self._wall_s, self._cpu_s = wall_s, cpu_s
        self._latest: dict[psutil.Process, float] = {}
        self.begin_anew()

    def begin_anew(self) -> None:
        """Forget the time that has been used."""
        self._began = self._looked = monotonic()
        self._cpu_before = self._cpu_so_far() if self._cpu_s is not None else 0.0

    def reached(self) -> str | None:
        """Say which limit is reached; None if neither is."""
        now = monotonic()
        if self._wall_s is not None and now - self._began > self._wall_s:
            return "the limit on wall time was reached"
        if self._cpu_s is None or now - self._looked < min(LOOK_S, self._cpu_s):
            return None
        self._looked = now
        is_spent = self._cpu_so_far() - self._cpu_before > self._cpu_s
        return "the limit on CPU time was reached" if is_spent else None

    def _cpu_so_far(self) -> float:
        """A process that has ended counts with what it had used at the last look."""
        this = psutil.Process()
        for process in (this, *this.children(recursive=True)):
            with suppress(psutil.Error):
                times = process.cpu_times()
                self._latest[process] = times.user + times.system
        return sum(self._latest.values())
