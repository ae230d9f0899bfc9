"""Measures the CPU time and memory of this process.

A single sample says little, since the process may be waiting at that moment. So a report has the
minimum, mean and maximum of all samples since the last one.
"""

import platform

import psutil

from flame.system.cpu_clocks import ProcessorClock
from flame.telemetry.records import Resource, Spread


class Meter:
    """Samples this process."""

    def __init__(self) -> None:
        self._process = psutil.Process()
        self._process.cpu_percent()
        self._clock = ProcessorClock()
        self._cpu: list[float] = []
        self._rss: list[float] = []

    def sample(self) -> None:
        """Measure the CPU usage since the last call, in percent of one core, and the resident
        memory in bytes.
        """
        self._cpu.append(self._process.cpu_percent())
        self._rss.append(float(self._process.memory_info().rss))

    def report(self) -> Resource | None:
        """Summarise the samples since the last report; None if there are none."""
        if not self._rss:
            return None
        record = Resource(platform.node(), _spread(self._cpu), _spread(self._rss))
        if (times := self._clock.lap()) is not None:
            record.running_s, record.ready_s = times
        self._cpu, self._rss = [], []
        return record


def _spread(samples: list[float]) -> Spread:
    return Spread(min(samples), sum(samples) / len(samples), max(samples), len(samples))
