"""Messages between the launcher and its processes, sent over pipes.

When the pipe closes, the launcher has exited, and the child process exits too.
"""

from dataclasses import dataclass

from flame.core.progress import Progress
from flame.system.warning import Notice
from flame.telemetry.records import AggEval


@dataclass(slots=True)
class AskStop:
    """Launcher to server: end the run."""

    why: str
    verdict: str


@dataclass(slots=True)
class WorkerLost:
    """Launcher to server: that worker has failed too often and isn't restarted."""

    worker: str
    nodes: list[str]
    why: str


@dataclass(slots=True)
class WorkerRestarted:
    """Launcher to server: that worker has died and is being restarted."""

    worker: str
    why: str


@dataclass(slots=True)
class ShutOut:
    """Launcher to server: the key of that worker is withdrawn."""

    worker: str
    why: str


@dataclass(slots=True)
class Finish:
    """Launcher to server: all other processes have exited; clear the run's topics and exit."""


@dataclass(slots=True)
class Fetching:
    """A thread of the server to its loop: a worker has so many bytes of the initial weights."""

    worker: str
    done: int
    total: int


@dataclass(slots=True)
class Orphaned:
    """The launcher has exited."""


@dataclass(slots=True)
class Founded:
    """First child to launcher: the run's process group exists, so others can join it."""


@dataclass(slots=True)
class Ready:
    """Child to launcher: it is connected (worker), or its main loop has begun (server)."""


@dataclass(slots=True)
class Closed:
    """Server to launcher: a cycle has closed."""

    now: int
    at: Progress
    in_flight: int


@dataclass(slots=True)
class EvaluationReleased:
    """Server to launcher: an evaluation was released."""

    record: AggEval


@dataclass(slots=True)
class Silent:
    """Server to launcher: restart that worker.

    incarnation: the one that is silent; None if the worker was still starting.
    """

    worker: str
    incarnation: str | None
    why: str


@dataclass(slots=True)
class Stalled:
    """Server to launcher: no cycle has closed for longer than the open assignments explain.

    waits: the first lines of the table of what clients wait for.
    """

    seconds: float
    waits: str


@dataclass(slots=True)
class Alive:
    """Server to launcher: its main loop is running. now: 0 before the start."""

    now: int
    is_connected: bool


@dataclass(slots=True)
class Ended:
    """Server to launcher: how the run ended.

    remote: who is still there on other hosts.
    away: who was there, and may still come back.
    """

    verdict: str
    reason: str
    now: int
    remote: tuple[str, ...] = ()
    away: tuple[str, ...] = ()


@dataclass(slots=True)
class Crashed:
    """Child to launcher: it can't continue."""

    name: str
    error: str


Order = AskStop | WorkerLost | WorkerRestarted | ShutOut | Finish | Fetching | Orphaned
Report = (
    Founded
    | Ready
    | Closed
    | EvaluationReleased
    | Silent
    | Stalled
    | Notice
    | Alive
    | Ended
    | Crashed
)
