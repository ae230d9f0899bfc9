"""Runs pairs in tests: a real run and its simulation, with faults at given cycles."""

import os
import signal
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson
import psutil

import flame
from flame.config import Condition, World
from flame.core.progress import Progress
from flame.launch.progress_ui import Ui
from flame.launch.run import Run, RunJob
from flame.runtime.replay import recorded_steps, replay
from flame.store.rundir import RunDir
from parity.engine import Options, Report, check, pair_of
from parity.reports.summary import outcome_of
from parity.rungs import LADDER
from parity.verdict import differences

GATED: dict[str, Any] = {
    "baseline": "gated",
    "clients": 6,
    "buffer_size": 6,
    "concurrency": 6,
    "loop": "sync",
    "staleness": "exact",
    "method": {"type": "forward_gradient", "perturb": "guided"},
    "commit": [{"type": "variance", "threshold": 0.1}, {"type": "cap", "max": 3}],
    "payload": {"down": "once_per_version"},
    "delays": {"values": [0.15, 0.2, 0.2, 0.3]},
    "stop": {"cycles": 10},
}

ASYNC: dict[str, Any] = {
    "baseline": "async",
    "clients": 8,
    "buffer_size": 3,
    "concurrency": 6,
    "loop": "async",
    "select": "random",
    "commit": ["agg_goal"],
    "delays": {"values": [0.15, 0.25, 0.25, 0.4]},
    "payload": {"down": "once_per_version"},
    "stop": {"cycles": 20},
}

WIDE: dict[str, Any] = {"features": 200, "samples": 64}
"""A toy whose weights are longer than a log of some commits."""

SCALARS: dict[str, Any] = ASYNC | {
    "baseline": "own_scalars",
    "task": {"type": "toy", **WIDE},
    "method": {
        "type": "forward_gradient",
        "perturb": {"type": "mean_of", "probes": 4},
        "up": "seeds",
    },
    "payload": {"down": "replay"},
}
"""Weights once per client, and from then on no vector in either direction."""


LOCAL: dict[str, Any] = ASYNC | {
    "baseline": "local",
    "loop": "sync",
    "concurrency": 3,
    "method": {"type": "local_sgd", "batch_size": 32},
    "delays": {"values": [0.07, 0.12, 0.12, 0.2]},
}
"""Local training: two steps each."""

SCAFFOLD: dict[str, Any] = LOCAL | {
    "baseline": "own_scaffold",
    "loop": "async",
    "concurrency": 6,
    "method": {"type": "scaffold", "batch_size": 32},
    "payload": {"down": "once_per_version", "up": {"type": "top_k", "share": 0.25}},
}
"""Clients that remember: a control variate, and what they didn't send."""

PHONES: dict[str, Any] = {
    "clients": 10, "buffer_size": 2, "concurrency": 5, "awareness": "notified",
    "stop": {"cycles": 12},
    "availability": {"trace": "phone_2st", "time_scale": 20_000, "abandon_s": 12_000},
}  # fmt: skip
"""Clients that come and go as phones do, a day in four seconds."""

IMPATIENT: dict[str, Any] = {"resend_s": 0.5, "heartbeat_s": 0.25, "grace_s": 1.5, "respawns": 50}
"""Limits that find a fault soon. On a busy machine they also take healthy processes for silent,
which must not use up the restarts.
"""

SAME_RESULTS = ("EQUAL", "TOO_SLOW", "UNMODELLED")
"""The verdicts on equal runs. Which one a run that waited gets depends on the machine."""


def condition(shape: dict[str, Any], **changes: Any) -> Condition:
    """Return one of the conditions above, with changes."""
    return Condition.model_validate(shape | changes)


@dataclass
class Harm(Ui):
    """Injects a fault into a run.

    It calls `act(run directory)` once, when cycle `at` has closed, and keeps the messages of the
    run.
    """

    runs: Path
    at: int
    act: Callable[[Path], None]
    notes: list[str] = field(default_factory=list)
    done: bool = False

    def started(self, name: str, world: str) -> None:
        """Remember the run's directory."""
        self.path = self.runs / name

    def closed(self, now_ns: int, wall_s: float, at: Progress, in_flight: int) -> None:
        """Inject the fault at its cycle."""
        if at.cycle >= self.at and not self.done:
            self.done = True
            self.act(self.path)

    def noted(self, text: str) -> None:
        """Remember a message."""
        self.notes.append(text)


def launched(path: Path) -> dict[str, int]:
    """Return the process ids in the run's launcher.json: pid, group, broker."""
    plain: dict[str, int] = orjson.loads((path / "launcher.json").read_bytes())
    return plain


def members(path: Path) -> list[psutil.Process]:
    """Return the live processes of the run's group, the oldest first.

    The oldest one is the server.
    """
    group = launched(path)["group"]
    found = [process for process in psutil.process_iter() if _group(process) == group]
    return sorted(found, key=lambda process: process.create_time())


def _group(process: psutil.Process) -> int | None:
    try:
        return os.getpgid(process.pid) if process.status() != psutil.STATUS_ZOMBIE else None
    except ProcessLookupError, psutil.NoSuchProcess:
        return None


def kill_worker(path: Path) -> None:
    """Kill one worker with SIGKILL."""
    os.kill(_worker(path), signal.SIGKILL)


def freeze_worker(path: Path) -> None:
    """Stop one worker: it exists, but doesn't answer any more."""
    os.kill(_worker(path), signal.SIGSTOP)


def _worker(path: Path) -> int:
    return next(process.pid for process in members(path) if process.pid != launched(path)["group"])


def kill_server(path: Path) -> None:
    """Kill the server with SIGKILL, unless it has ended."""
    with suppress(ProcessLookupError):
        os.kill(launched(path)["group"], signal.SIGKILL)


def kill_broker(path: Path) -> None:
    """Kill the broker with SIGKILL."""
    os.kill(launched(path)["broker"], signal.SIGKILL)


def simulate(condition: Condition, runs: Path, **world: Any) -> Run:
    """Simulate a condition."""
    return flame.run(condition, World.model_validate({"kind": "sim"} | world), runs=runs)


def run_for_real(condition: Condition, runs: Path, ui: Any = None, **world: Any) -> Run:
    """Run a condition for real. It waits for the delays only where time matters: in arrival
    order, with a limit on wall time, and if something is to happen to it on the way.
    """
    is_disturbed = ui is not None or condition.faults or world.get("faults")
    has_ceiling = {"wall_s", "cpu_s"} & condition.stop.model_fields_set
    wait = bool(is_disturbed or has_ceiling or condition.tier != "exact")
    how = World.model_validate({"kind": "real", "wait": wait} | world)
    return RunJob(condition, how, runs=runs).make(ui)


def cycles(run: Run) -> list[tuple[Any, ...]]:
    """Return what must be equal in a pair for each cycle.

    That is its progress, the cohort with stamps, the variance, the reason of the commit, and the
    digests of model and ledger.
    """
    columns = [
        "cycle",
        "round",
        "bin",
        "iteration",
        "model_version",
        "cohort",
        "variance",
        "reason",
        "model",
        "state",
    ]
    return run.frame("agg_round").select(columns).rows()


def released(run: Run) -> list[list[Any]]:
    """Return the keys of the released rows, from the server's journal."""
    file = next(
        path
        for path in (run.path / "journal").iterdir()
        if path.name.startswith(("aggregator", "sim"))
    )
    steps = recorded_steps(run.path, file)
    return [key for step in steps if step["node"] == "aggregator" for key in step["released"]]


def parted(real: Run, sim: Run) -> list[str]:
    """Return the differences of a pair: in cycles, models, released rows, rungs and replays."""
    found = [name for name, of in (("cycles", cycles), ("rows", released)) if of(real) != of(sim)]
    report = report_of(real.path, sim.path)
    if report.verdict not in SAME_RESULTS:
        found += [outcome_of(report), *(each.reason for each in differences(report))]
    return found + [
        f"{node.node} in its replay"
        for run in (sim, real)
        for node in replay(run.path)
        if node.difference or node.skipped
    ]


def report_of(real: Path, sim: Path) -> Report:
    """Compare a pair as `flame parity --lenient` does. Only a run that waited can be too slow."""
    return check(pair_of(RunDir(real), RunDir(sim)), LADDER, Options(lenient=True))
