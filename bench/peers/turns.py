"""Lets simulators take turns, and measures all their processes from outside. Needs Linux.

The speed of a shared machine drifts within minutes. So all simulators stay alive, and each trains
for a few seconds at a time. The others are suspended meanwhile, so none can work outside its turn.
"""

import subprocess
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from multiprocessing import Pipe
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from time import monotonic
from typing import Any

import psutil

from bench.peers.launch import LIMIT_S, ROOT, Failed, private_home, python_of


@dataclass
class Measured:
    """What a simulator has used and trained. cpu_s: of each timed turn.

    whole_cpu_s: from the start of Python until the trained model is there.
    peak_mb: the most memory that the process which was started has ever held.
    disk_mb: of the runs that flame has left.
    """

    cpu_s: list[float] = field(default_factory=list)
    whole_cpu_s: float = 0.0
    memory_mb: float = 0.0
    peak_mb: float = 0.0
    disk_mb: float = 0.0
    version: str = ""
    weights: dict[str, Any] = field(default_factory=dict)


class Simulator:
    """The processes of one simulator. home: the folder for all its files.

    package: where its script is.
    """

    def __init__(self, workload: str, entry: str, turns: int, home: Path, package: str) -> None:
        self.entry, self.measured, self._log = entry, Measured(), home / "log"
        self._cpu_s: dict[psutil.Process, float] = {}
        self._link, theirs = Pipe()
        system = entry.partition(":")[0]
        command = [python_of(system), "-m", f"{package}.on_{system}", workload, entry, str(turns)]
        # Ray stays on loopback, and its workers keep the priority that the others have.
        ray = dict.fromkeys(("RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER", "RAY_worker_niceness"), "0")
        with theirs, self._log.open("a") as log:
            self._started = psutil.Popen(
                [*command, str(theirs.fileno())],
                cwd=ROOT,
                env=private_home(home) | ray | {"OMP_NUM_THREADS": "1", "MKL_NUM_THREADS": "1"},
                stdout=log,
                stderr=subprocess.STDOUT,
                pass_fds=[theirs.fileno()],
            )

    def wait_for_start(self) -> None:
        self._receive()
        self._suspend()

    def take_turn(self) -> None:
        self._go_on()
        self._receive()
        self.measured.cpu_s.append(self._suspend())
        self.measured.peak_mb = _peak_bytes(self._started) / 1e6

    def finish(self) -> None:
        """Let it end its run, and take the trained model."""
        self._go_on()
        self.measured.version, self.measured.weights = self._receive()
        self._for_all(self._note_cpu_time)
        self.measured.whole_cpu_s = sum(self._cpu_s.values())
        runs = [folder.parent for folder in self._log.parent.rglob("verdict.json")]
        files = [each for run in runs for each in run.rglob("*") if each.is_file()]
        self.measured.disk_mb = sum(each.stat().st_size for each in files) / 1e6

    def close(self) -> None:
        self._find_processes()
        self._for_all(psutil.Process.kill)
        self._started.wait(LIMIT_S)

    def _go_on(self) -> None:
        self._for_all(psutil.Process.resume)
        with suppress(ConnectionError):  # it has ended, which `_receive` reports with its log
            self._link.send(None)

    def _receive(self) -> Any:
        """Return the next message. Raises Failed."""
        deadline = monotonic() + LIMIT_S
        try:
            while not self._link.poll(1.0):  # its children may keep the socket open when it dies
                if monotonic() > deadline or self._started.poll():
                    raise EOFError
            return self._link.recv()
        except EOFError, ConnectionError:
            log = self._log.read_text(errors="replace")[-3000:]
            raise Failed(f"`{self.entry}` has ended or hangs:\n{log}") from None

    def _suspend(self) -> float:
        """Returns the CPU seconds since the last time. Memory is PSS: shared pages count once."""
        self._for_all(psutil.Process.suspend)  # at once, since the search takes a while
        self._find_processes()
        self._for_all(psutil.Process.suspend)
        before, memory = sum(self._cpu_s.values()), 0
        for process in self._cpu_s:
            with suppress(psutil.Error):
                self._note_cpu_time(process)
                memory += process.memory_full_info().pss
        self.measured.memory_mb = max(self.measured.memory_mb, memory / 1e6)
        return sum(self._cpu_s.values()) - before

    def _note_cpu_time(self, process: psutil.Process) -> None:
        self._cpu_s[process] = sum(process.cpu_times()[:2])

    def _find_processes(self) -> None:
        with suppress(psutil.Error):
            for process in (self._started, *self._started.children(recursive=True)):
                self._cpu_s.setdefault(process, 0.0)

    def _for_all(self, action: Callable[[psutil.Process], None]) -> None:
        for process in self._cpu_s:
            with suppress(psutil.Error):
                action(process)


def _peak_bytes(process: psutil.Process) -> int:
    status = Path(f"/proc/{process.pid}/status").read_text()
    return 1024 * int(status.partition("VmHWM:")[2].split()[0])


def take_turns(
    workload: str, entries: Sequence[str], turns: int, package: str = "bench.peers"
) -> dict[str, Measured]:
    """Start all simulators, and give each so many turns, in changing order. Raises Failed."""
    with ExitStack() as running:
        simulators = []
        for entry in entries:
            home = Path(running.enter_context(TemporaryDirectory(ignore_cleanup_errors=True)))
            simulator = Simulator(workload, entry, turns, home, package)
            simulators.append(running.enter_context(closing(simulator)))
        for simulator in simulators:
            simulator.wait_for_start()
        order = Random(0)
        for _ in range(turns):
            for simulator in order.sample(simulators, len(simulators)):
                simulator.take_turn()
        for simulator in simulators:
            simulator.finish()
        return {simulator.entry: simulator.measured for simulator in simulators}
