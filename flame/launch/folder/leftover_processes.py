"""Finds and ends processes that earlier runs left behind.

`launcher.json` of a run contains the pids of launcher and broker, and the process group of its
children. They count only on the host that the file names; `flame.launch.folder.lease` tells whether
a run goes on elsewhere. A pid may be in use by another program by now, so a launcher only counts if
it is older than that file, and other processes by their command.

    the launcher is running               the run is going on, unless it has a verdict
    only other processes are running      they were left behind: no new run starts without `--clean`
"""

import os
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import orjson
import psutil

from flame.launch.folder.lease import NAME as LOCK
from flame.launch.folder.lease import Holder, age, holder
from flame.system.machine import this_host
from flame.system.processes import process_groups

GRACE_S = 3.0
SLACK_S = 1.0
"""Process times are less precise than file times."""
QUIET_S = 15.0
"""A run without a lease may be alive until its files have been unchanged for so long. A real
process writes at least every 10 s.
"""
OURS = ("multiprocessing.forkserver", "multiprocessing.spawn", "flame.real.brokers")
"""What the commands of a run's children, and of its broker, contain."""


@dataclass(frozen=True, slots=True)
class RunProcesses:
    """The running processes of a run.

    launcher: its pid; None if it isn't running.
    others: pids of children and broker that are running.
    holder: who may be working on it, here or on another host.
    """

    run: Path
    launcher: int | None
    others: tuple[int, ...]
    holder: Holder | None = None

    @property
    def going(self) -> bool:
        """Whether the run is still going on."""
        if self.holder is not None:
            return True
        return self.launcher is not None and not (self.run / "verdict.json").exists()

    @property
    def stray(self) -> bool:
        """Whether the run left processes behind."""
        return self.launcher is None and self.holder is None and bool(self.others)

    @property
    def where(self) -> str:
        """Where it is going on, in words."""
        if self.launcher is None and self.holder is not None:
            return f"on {self.holder.host}"
        return f"launcher {self.launcher}"


def traces(runs: Path) -> list[RunProcesses]:
    """Return all runs in a folder that have processes on this host, except this process's."""
    records = [record for record in sorted(runs.glob("*/launcher.json")) if record.is_file()]
    if not records:
        return []
    groups = process_groups()
    found = [trace(record.parent, groups) for record in records]
    return [
        each
        for each in found
        if each.stray or (each.going and each.launcher not in (None, os.getpid()))
    ]


def trace(
    run: Path, groups: dict[int, list[int]] | None = None, quiet_s: float = QUIET_S
) -> RunProcesses:
    """Return what is alive of one run. groups: pids by process group, if known."""
    record = run / "launcher.json"
    try:
        stored, written = orjson.loads(record.read_bytes()), record.stat().st_mtime
        launcher, group, broker = (int(stored.get(key) or 0) for key in ("pid", "group", "broker"))
    except OSError, ValueError, TypeError, AttributeError:
        is_of_worker = any(run.glob("telemetry/w*")) and not any(run.glob("telemetry/aggregator*"))
        return RunProcesses(
            run, None, (), holder(run) or (_writer(run, quiet_s) if is_of_worker else None)
        )
    if any(stored.get(key, value) != value for key, value in this_host().items()):
        return RunProcesses(run, None, (), holder(run) or _writer(run, quiet_s))
    members = (process_groups() if groups is None else groups).get(group, []) if group else []
    others = [pid for pid in {*members, broker} if _is_ours(pid)]
    is_running = _is_ours(launcher, written)
    is_unplaced = launcher and "host" not in stored and not (is_running or others)
    found = holder(run) or (_writer(run, quiet_s) if is_unplaced else None)
    return RunProcesses(run, launcher if is_running else None, tuple(sorted(others)), found)


def _writer(run: Path, quiet_s: float) -> Holder | None:
    """Return who may still write a run without a lease: a remote worker, or an earlier release."""
    with suppress(OSError, ValueError):
        if not any(any(run.glob(name)) for name in (LOCK, "verdict.json", "checksums*.json")):
            changed = max(file.stat().st_mtime for file in run.glob("telemetry/*.*"))
            if age(run, changed) < quiet_s:
                return Holder("an unknown host", changed, is_certain=False)
    return None


def clean(found: Sequence[RunProcesses]) -> list[int]:
    """End processes that were left behind, first with TERM, then with KILL. Returns the pids that
    remain.
    """
    pids = {pid for each in found if each.stray for pid in each.others}
    processes = [process for process in psutil.process_iter() if process.pid in pids]
    for end in (psutil.Process.terminate, psutil.Process.kill):
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                end(process)
        _, processes = psutil.wait_procs(processes, timeout=GRACE_S)
    return [process.pid for process in processes]


def _is_ours(pid: int, launched: float | None = None) -> bool:
    """Whether a process belongs to a run.

    launched: if it should be the launcher, when that wrote its file.
    """
    try:
        process = psutil.Process(pid)
        if process.status() == psutil.STATUS_ZOMBIE or pid == 0:
            return False
        if launched is not None:
            return process.create_time() <= launched + SLACK_S
        return any(mark in part for part in process.cmdline() for mark in OURS)
    except psutil.Error, ValueError, OverflowError:
        return False
