"""The CPU time that a run has used.

A simulation keeps it in `cpu.json`, and not in its records: resuming cuts those back to the
checkpoint, but the time is spent. The processes of a real run report theirs as records `resource`.
"""

from contextlib import suppress
from multiprocessing import active_children
from pathlib import Path
from time import monotonic

import orjson
import psutil

from flame.store.rundir import RunDir
from flame.system.durable_files import replacing

NAME = "cpu.json"
EVERY_S = 10.0


class CpuLog:
    """Adds the CPU time of this process and its pool, from now on, to what the run used before."""

    def __init__(self, run: Path, *, goes_on: bool) -> None:
        """goes_on: it starts from a checkpoint. Without the time until then, nothing is written."""
        self._is_known = not goes_on or _logged(run) is not None
        self._file, self._written = run / NAME, monotonic()
        self._latest: dict[int | None, float] = {}
        self._offset = (_logged(run) or 0.0) - self._total()

    def write_if_due(self) -> None:
        if monotonic() - self._written >= EVERY_S:
            self.write()

    def write(self) -> None:
        self._written = monotonic()
        if not self._is_known:
            return
        text = orjson.dumps({"cpu_s": round(self._offset + self._total(), 2)})
        # No run should end for want of this number.
        with suppress(OSError), replacing(self._file) as aside:
            aside.write_bytes(text)

    def _total(self) -> float:
        """A process that has ended counts with what it had used at the last look."""
        for pid in (None, *(child.pid for child in active_children())):
            with suppress(psutil.Error):
                times = psutil.Process(pid).cpu_times()
                self._latest[pid] = times.user + times.system
        return sum(self._latest.values())


def cpu_seconds(run: RunDir) -> float | None:
    """Return the CPU seconds since the run's task was loaded; None if it hasn't recorded them."""
    if (logged := _logged(run.path)) is not None:
        return logged
    reports = run.telemetry.frame("resource", "running_s", "ready_s").drop_nulls()
    running, ready = float(reports["running_s"].sum()), float(reports["ready_s"].sum())
    if run.world.kind == "sim":
        # Earlier releases have only the time of the main process, and only since the last resume.
        verdict = run.verdict
        if run.world.pool != 0 or verdict is None or running + ready < 0.95 * verdict.wall_s:
            return None
    return round(running, 2) if reports.height else None


def _logged(run: Path) -> float | None:
    try:
        return float(orjson.loads((run / NAME).read_bytes())["cpu_s"])
    except OSError, ValueError, TypeError, KeyError:
        return None
