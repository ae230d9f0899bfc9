"""CPU clocks: how long this process has run, and waited for a processor."""

import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class ProcessorTime(NamedTuple):
    """Seconds that threads ran, and seconds that they were ready to run but had no processor."""

    running_s: float
    ready_s: float


class ProcessorClock:
    """Measures Python's threads. All count, since one that waits may hold the interpreter lock."""

    def __init__(self) -> None:
        self._before = _by_thread()

    def lap(self) -> ProcessorTime | None:
        """Return the times since the last call; None where the system doesn't keep them."""
        before, self._before = self._before, _by_thread()
        running = ready = 0
        for thread, (ran, waited) in self._before.items():
            ran_before, waited_before = before.get(thread, (0, 0))
            running += max(0, ran - ran_before)
            ready += max(0, waited - waited_before)
        return ProcessorTime(running / 1e9, ready / 1e9) if self._before else None


def _by_thread() -> dict[int | None, tuple[int, int]]:
    """Return the ns that each thread has run and waited. Only Linux tells."""
    found: dict[int | None, tuple[int, int]] = {}
    for thread in threading.enumerate():
        with suppress(OSError, ValueError):  # also if the thread has just ended
            text = Path(f"/proc/self/task/{thread.native_id}/schedstat").read_bytes()
            ran, waited, turns = map(int, text.split())
            if turns:  # a kernel that doesn't count writes zeros
                found[thread.native_id] = ran, waited
    return found


# ---- A CPU clock that can time a few milliseconds.
#
# On Windows, the CPU clock ticks every 15.6 ms. The performance counter stands in for it, so other
# programs can lengthen a CPU time there.


process_time = time.perf_counter if sys.platform == "win32" else time.process_time
