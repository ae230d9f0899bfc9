"""The driver of simulated runs, with one process, a heap of future events and a virtual clock.

When a job is sent, the time of its completion is known. So the driver never waits: it takes the
next event from the heap, moves the clock there, and hands the event to the server or a client. The
computation itself runs in an executor, ahead of the clock if there is a pool of processes. The
driver reads a result when the clock reaches it.

The clock moves between events, never during one. Events for the same time are handled in the order
in which they were added: those due immediately wait in a queue, behind older events of the heap for
the same time. Results come last, so that all jobs of that time have been submitted before the
driver waits for one. `ties` shuffles such events, to prove that no result depends on their order.

The server records the cost of a job that it cancels, and nobody reads that job's result. So the job
is withdrawn from the executor, and the journal has a failure in its place, which the client
ignores.
"""

import gc
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from heapq import heappop, heappush
from random import Random
from time import perf_counter
from typing import Any, Protocol

from flame.core.computations import Combine, Request, Result
from flame.core.effects import CancelTimer, Compute, Effect, Emit, Send, SetTimer, Stop
from flame.core.events import (
    ComputeDone,
    ComputeFailed,
    Event,
    PeerDown,
    Received,
    Started,
    StopAsked,
    TimerFired,
    TimerKey,
)
from flame.core.messages import SERVER, Assign, Cancel, Message, Update
from flame.core.state_machine import IllegalEvent
from flame.roles.client import ClientRole
from flame.roles.server import ServerRole
from flame.runtime import codec
from flame.runtime.compute.executors import Executor, Finished, Ticket, TimedTicket
from flame.runtime.driver_records import add_location, comm_record
from flame.runtime.idle_client_weights import HeldWeights
from flame.runtime.latency import Latency
from flame.runtime.storage.client_models import ClientModelFiles
from flame.runtime.storage.journal import Journal, NoJournal
from flame.runtime.storage.memory_spill import SMALLEST, Spill
from flame.system.cpu_clocks import ProcessorClock
from flame.telemetry.records import LEVELS, AggEval, AggRound, Intrusion, TrainerRound
from flame.telemetry.writer import Sink

GC_THRESHOLD = (50_000, 20, 50)
"""With these thresholds, Python's garbage collector runs rarely during a simulation."""
LAST = 1.0
"""This tie-breaker puts a computation's result behind all other events of the same time."""


@dataclass(slots=True)
class Outcome:
    """How a simulation ended.

    now: the simulated time at its end, in ns.
    wall_s: the wall time from its first event to its end.
    asleep_s: the time in which its loop neither ran, nor waited for a processor or a result.
    """

    verdict: str
    reason: str
    now: int
    wall_s: float
    steps: int
    asleep_s: float | None = None


class Watcher(Protocol):
    """Follows the progress of a run, and may ask for a stop."""

    def saw(self, now: int, record: AggRound | AggEval) -> None:
        """Take note of the record of a closed cycle, or of an evaluation."""
        ...

    def stop_asked(self) -> StopAsked | None:
        """Return the request to stop the run early, if there is one."""
        ...


@dataclass(slots=True)
class Computation:
    """A computation that the server or a client waits for.

    ticket: gives its result; None after a resume, when it must be submitted again.
    """

    number: int
    task: Request
    ticket: Ticket | None

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the computation without its ticket, which belongs to a running executor."""
        return Computation, (self.number, self.task, None)


@dataclass(slots=True)
class SimulationState:
    """The state from which a simulation can be resumed.

    elapsed_s: the wall time that the simulation has taken so far.
    hosts: the state of a simulated testbed, if there is one.
    """

    server: ServerRole
    clients: Mapping[str, ClientRole]
    heap: list[tuple[int, float, int, str, Event | Computation]]
    soon: deque[tuple[str, Event | Computation]]
    cancelled: set[TimerKey]
    serial: int
    now: int
    elapsed_s: float
    hosts: Any = None


class Simulation:
    """Runs the server and the clients of one simulated run.

    keep: writes a checkpoint if one is due. It gets the model version and a function for the state.
    latency: adds delays to those that the condition models.
    wire_roundtrip: whether to encode and decode every message, as a real run does.
    ties: shuffles the events of the same time.
    spill: moves clients' states to disk if RAM has no room for them.
    audit: is called with each computation when it begins, and again with its result.
    """

    def __init__(
        self,
        server: ServerRole,
        clients: Mapping[str, ClientRole],
        executor: Executor,
        journal: Journal | NoJournal,
        sink: Sink,
        *,
        watcher: Watcher | None = None,
        keep: Callable[[int, Callable[[], SimulationState]], bool] | None = None,
        latency: Latency | None = None,
        wire_roundtrip: bool = False,
        ties: Random | None = None,
        spill: Spill | None = None,
        models: ClientModelFiles | None = None,
        audit: Callable[[int, Request, Result | None], None] | None = None,
        guard: Iterator[None] | None = None,
    ) -> None:
        self._server, self._clients = server, clients
        self._executor = executor
        self._journal, self._sink = journal, sink
        self._watcher = watcher
        self._keep, self._audit, self._guard = keep, audit, guard
        self._spill, self.models = spill or Spill(), models
        is_large = server.model.weights["theta"].nbytes >= SMALLEST
        self._held = HeldWeights(server.condition, clients) if is_large else None
        self._wire_roundtrip, self._ties = wire_roundtrip, ties
        self._latency = latency or Latency()
        self._heap: list[tuple[int, float, int, str, Event | Computation]] = []
        self._soon: deque[tuple[str, Event | Computation]] = deque()
        self._cancelled: set[TimerKey] = set()
        self._serial = 0
        self._now = 0
        self._levels = [*filter(sink.takes, LEVELS)]
        self._ended: Stop | None = None
        self._started = self._awaited_s = 0.0
        self.failures: list[Finished] = []
        """The outcomes of the computations that have failed."""
        self._finished = Finished(None, None, 0.0)
        self._coded: dict[tuple[str, int], dict[str, float]] = {}
        self._at_work: dict[tuple[str, int], Computation] = {}

    @property
    def now(self) -> int:
        """The simulated time since the run's start, in ns."""
        return self._now

    def run(self, kept: SimulationState | None = None) -> Outcome:
        """Simulate to the end, from the start or from a stored state.

        Raises IllegalEvent if the server or a client gets an event that it can't handle.
        """
        if kept is None:
            self.start()
        else:
            self.resume(kept)
        clock, begun = ProcessorClock(), perf_counter()
        with _rare_gc():
            while self.advance():
                pass
        own_s, awake = perf_counter() - begun - self._awaited_s, clock.lap()
        wall = perf_counter() - self._started
        if self._ended is None:
            raise RuntimeError(
                f"no events are left, but the run hasn't ended: {self._server.describe()}"
            )
        asleep_s = None if awake is None else max(0.0, own_s - sum(awake))
        verdict, reason = self._ended.verdict, self._ended.reason
        return Outcome(verdict, reason, self._now, wall, self._journal.seq, asleep_s)

    def start(self) -> None:
        self._started = perf_counter()
        self._step(SERVER, Started())

    def resume(self, state: SimulationState) -> None:
        """Restore the clock and the events of a stored state. Its roles must be in use already."""
        self._heap, self._soon, self._cancelled = state.heap, state.soon, state.cancelled
        self._serial, self._now = state.serial, state.now
        self._started = perf_counter() - state.elapsed_s

    def advance(self) -> bool:
        """Handle the next event. Returns False if the run has ended."""
        if self._ended is not None or not (self._heap or self._soon):
            return False
        if self._soon and not (self._heap and self._heap[0] < (self._now, LAST)):
            self._handle(*self._soon.popleft())
            return True
        asked = self._watcher.stop_asked() if self._watcher is not None else None
        if self._keep is not None:
            self._keep(self._server.cycle.progress.model_version, self.state)
        if asked is not None:
            self._step(SERVER, asked)
            return True
        self._now, _, _, node, entry = heappop(self._heap)
        self._handle(node, entry)
        return True

    def state(self) -> SimulationState:
        """Return the current state. It is no copy, so store it before the next event."""
        elapsed = perf_counter() - self._started
        return SimulationState(
            self._server,
            self._clients,
            self._heap,
            self._soon,
            self._cancelled,
            self._serial,
            self._now,
            elapsed,
        )

    def _handle(self, node: str, entry: Event | Computation) -> None:
        if self._cancelled and isinstance(entry, TimerFired) and entry.key in self._cancelled:
            self._cancelled.discard(entry.key)
            return
        event = self._answer(node, entry) if isinstance(entry, Computation) else entry
        late = self._latency.late(self._now, event) if node == SERVER else None
        if late is not None:
            self._write(SERVER, late)
        self._step(node, event)
        if type(event) is Received and type(event.msg) is Cancel:
            self._withdraw(node, self._at_work.get((node, event.msg.id)))  # before a pool begins it

    def _withdraw(self, node: str, job: Computation | None) -> bool:
        """Take a cancelled job back from the executor. Returns whether it won't be computed."""
        if job is None or node == SERVER or not self._clients[node].has_dropped(job.number):
            return False
        return isinstance(job.ticket, TimedTicket) and job.ticket.withdraw()

    def _step(self, node: str, event: Event) -> None:
        machine = self._server if node == SERVER else self._clients[node]
        if guard := self._guard if node == SERVER else None:
            next(guard, None)
        try:
            effects = machine.step(self._now, event)
        except IllegalEvent as error:
            self._journal.append(node, self._now, event, (), None)
            raise add_location(error, node, self._journal.seq - 1, self._now, "virtual") from None
        if guard:
            next(guard, None)
        self._journal.append(node, self._now, event, machine.released, effects)
        for effect in self._encode_messages(node, effects) if self._wire_roundtrip else effects:
            ON_EFFECT[type(effect)](self, node, effect)

    def _encode_messages(self, node: str, effects: Sequence[Effect]) -> list[Effect]:
        """Return the effects with each message encoded and decoded, as a real run would do."""
        return [
            replace(effect, msg=self._roundtrip(node, effect))
            if isinstance(effect, Send)
            else effect
            for effect in effects
        ]

    def _roundtrip(self, node: str, effect: Send) -> Message:
        started = perf_counter()
        data = codec.encode(effect.msg)
        encoded = perf_counter()
        msg = codec.decode(data)
        if isinstance(msg, Assign):
            self._coded[effect.to, msg.id] = {"decode": perf_counter() - encoded}
        elif isinstance(msg, Update):
            self._coded.setdefault((node, msg.id), {})["encode"] = encoded - started
        return msg

    def _emit(self, node: str, effect: Emit) -> None:
        record = effect.record
        self._write(node, record)
        if type(record) is Intrusion and (lost := record.change) and record.voided:
            # In a real run, the job of a lost client dies with its process.
            self.schedule(self._now, lost.node, PeerDown(lost.node, lost.why))

    def _send(self, node: str, effect: Send) -> None:
        msg = effect.msg
        if self._held is not None:
            self._held.sent(node, effect.to, msg)
        if "full" in self._levels:
            record = comm_record(node, effect.to, msg)
            if record is not None:
                self._write(node, record)
        self.schedule(
            self._now + self._latency.leg(node, effect.to, msg), effect.to, Received(node, msg)
        )

    def _compute(self, node: str, effect: Compute) -> None:
        at = effect.not_before
        if not isinstance(effect.request, Combine):  # measured latencies already have that time
            at += self._latency.beyond(node, effect.job)
        begun = perf_counter()  # an executor may wait for its processes to start
        job = Computation(effect.job, effect.request, self._executor.submit(effect.request))
        self._awaited_s += perf_counter() - begun
        if isinstance(job.ticket, TimedTicket):
            job.ticket.due = at
        if self._audit is not None:
            self._audit(job.number, job.task, None)
        self._at_work[node, job.number] = job
        self.schedule(at, node, job, LAST)

    def _set_timer(self, node: str, effect: SetTimer) -> None:
        self.schedule(effect.at, node, TimerFired(effect.key))

    def _cancel_timer(self, node: str, effect: CancelTimer) -> None:
        self._cancelled.add(effect.key)

    def _stop(self, node: str, effect: Stop) -> None:
        """End the run when the server stops. If a client crashes, ask the server to stop."""
        if node == SERVER:
            self._ended = self._ended or effect
        elif effect.verdict == "CRASH":
            self._step(SERVER, StopAsked(effect.reason, effect.verdict))

    def _answer(self, node: str, job: Computation) -> Event:
        begun = perf_counter()
        self._at_work.pop((node, job.number), None)
        job.ticket = job.ticket or self._executor.submit(job.task)
        if self._withdraw(node, job):
            return ComputeFailed(job.number, "dropped")
        finished = self._finished = job.ticket.wait()
        self._awaited_s += perf_counter() - begun
        if finished.is_from_trial:  # the trial's time counts, or short runs would look fast
            self._started -= finished.seconds
        if finished.result is None:
            self.failures.append(finished)
            return ComputeFailed(job.number, finished.error or "no result")
        if self._audit is not None:
            self._audit(job.number, job.task, finished.result)
        done = ComputeDone(job.number, self._spill.result(node, finished.result))
        if self.models is not None:
            self.models.keep(node, done)
            self.models.prune(self._server.roster)
        return done

    def schedule(self, at: int, node: str, entry: Event | Computation, tie: float = 0.0) -> None:
        """Let the server or a client handle an event at the simulated time `at`.

        Every message, timer and job passes through here. So a driver with another model of time
        overrides this method, to move an event, hold it back or drop it.

        tie: orders the events of the same time.
        """
        if self._ties is not None:
            tie = self._ties.random()
        elif at <= self._now and tie < LAST:
            self._soon.append((node, entry))
            return
        heappush(self._heap, (max(at, self._now), tie, self._serial, node, entry))
        self._serial += 1

    def _write(self, node: str, record: Any) -> None:
        if record.level not in self._levels:
            return
        if (kind := type(record)) is AggRound:
            record = replace(record, vclock_ns=self._now, wall_s=perf_counter() - self._started)
        elif kind is TrainerRound:
            record = TrainerRound(*vars(record).values())  # the journal's copy has no measurements
            record.phases = self._finished.phases | self._coded.pop((node, record.id), {})
        if kind in (AggRound, AggEval) and self._watcher is not None:
            self._watcher.saw(self._now, record)
        stamp = self._server.inbox.frontier if node == SERVER else None
        self._sink.write(node, self._now, stamp, record)


@contextmanager
def _rare_gc() -> Iterator[None]:
    """Let the garbage collector run rarely, since a simulation creates few reference cycles."""
    before = gc.get_threshold()
    gc.set_threshold(*GC_THRESHOLD)
    try:
        yield
    finally:
        gc.set_threshold(*before)


ON_EFFECT: dict[type, Callable[[Simulation, str, Any], None]] = {
    Emit: Simulation._emit,
    Send: Simulation._send,
    Compute: Simulation._compute,
    SetTimer: Simulation._set_timer,
    CancelTimer: Simulation._cancel_timer,
    Stop: Simulation._stop,
}
