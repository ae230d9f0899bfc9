"""Running computations of a real process, and what a process was waiting for when it was
interrupted.
"""

from dataclasses import dataclass
from time import monotonic_ns

from flame.core.compute import Request
from flame.core.events import TimerKey
from flame.core.time import in_seconds
from flame.runtime.compute.executors import Computed


@dataclass(slots=True)
class RunningComputation:
    """A running computation. Times are monotonic ns.

    decode: time spent decoding its assignment.
    """

    node: str
    id: int
    task: Request
    not_before: int
    decode: int
    submitted: int
    measured: Computed | None = None

    def phases(self) -> dict[str, float]:
        """Return the seconds spent in each phase so far.

        `decode` came before the assignment was handed out; the others add up to the time since
        then.
        """
        done = self.measured
        assert done is not None
        instants = (self.submitted, done.started_at, done.ended_at, monotonic_ns())
        spans = zip(("queue", "compute", "hold"), instants, instants[1:], strict=False)
        phases = {name: in_seconds(after - before) for name, before, after in spans}
        phases["compute"] -= sum(done.finished.moved.values())
        return {"decode": in_seconds(self.decode), **phases, **done.finished.moved}


@dataclass(slots=True)
class Pending:
    """What a process waits for at `now`. Times are in ns since ready.

    timers: (node, key, at).
    jobs: (node, id, task, not_before).
    """

    now: int
    timers: list[tuple[str, TimerKey, int]]
    jobs: list[tuple[str, int, Request, int]]
