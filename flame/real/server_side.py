"""What the server's process does around the state machine: presence, delivery and liveness.

It waits until all clients are there, checks that they have the same model, data and code, and
starts the clock, or continues it when a run is resumed. It keeps assignments until they are
answered, and detects silent workers.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from time import monotonic_ns
from typing import Any

from flame.core.effects import Stop
from flame.core.events import PeerDown, PeerUp, Received, Started, StopAsked
from flame.core.messages import (
    SERVER,
    Assign,
    Cancel,
    End,
    Heartbeat,
    Message,
    Presence,
    Query,
    Update,
)
from flame.core.state_machine import StateMachine
from flame.core.time import in_seconds, seconds
from flame.real.control_messages import (
    Alive,
    AskStop,
    Closed,
    Ended,
    EvaluationReleased,
    Fetching,
    Finish,
    Order,
    Orphaned,
    Ready,
    Report,
    ShutOut,
    Silent,
    Stalled,
    WorkerLost,
    WorkerRestarted,
)
from flame.real.driver import Driver, Pending, Side
from flame.real.link_monitor import LinkWatch, Liveness
from flame.real.transport.connection_gauge import Arriving
from flame.real.transport.invitations import Invitation
from flame.real.transport.mqtt import Inbound
from flame.real.transport.session import Dispatches, life_of
from flame.roles.inbox import UPDATE
from flame.roles.server import ServerRole
from flame.roles.stall_report import stuck_table
from flame.runtime.storage.client_models import ClientModelFiles
from flame.system.warning import Notice
from flame.telemetry.records import AggEval, AggRound, Fault, Lateness, Peer

SHOWN_CLIENTS = 5
"""Number of clients that a message about a stall lists."""
REFUSALS = 3
"""How many invalid updates a client may send in a row before the run goes on without it."""


@dataclass(slots=True)
class ServerSnapshot:
    """State needed to resume the server. Times are in ns since ready.

    arrived: updates that wait for their turn, id -> (arrival, due).
    closed: when the last cycle closed.
    waited: time spent waiting for messages since then.
    """

    server: ServerRole
    dispatches: Dispatches
    arrived: dict[int, tuple[int, int]]
    pending: Pending
    closed: int
    waited: int


class ServerSide(Side):
    """Presence, delivery and liveness around the server.

    workers: the clients of each worker.
    keep: is called between steps with the model version and a function that returns a snapshot.
    snapshot: state to resume from.
    lives: how many incarnations the workers of the interrupted run had; messages from those are
        refused.
    invitations: for the workers that join from other hosts.
    prune: is called after a checkpoint with the last accepted answer of each client.
    """

    def __init__(
        self,
        server: ServerRole,
        digests: Presence,
        workers: Mapping[str, Sequence[str]],
        report: Callable[[Report], None],
        keep: Callable[[int, Callable[[], ServerSnapshot]], bool] | None = None,
        snapshot: ServerSnapshot | None = None,
        lives: int = 0,
        invitations: Mapping[str, Invitation] | None = None,
        prune: Callable[[Mapping[str, int]], None] | None = None,
        models: ClientModelFiles | None = None,
    ) -> None:
        limits, self._prune, self._models = server.condition.limits, prune, models
        self._server, self._digests, self._report = server, digests, report
        self._workers = workers
        self._keep = keep
        self._snapshot = snapshot
        self._lives = lives
        self._invitations = dict(invitations or {})
        self._absent: dict[str, bytes] = {}
        self._ready_wait, self._grace = seconds(limits.ready_wait_s), seconds(limits.grace_s)
        self._dispatches = (
            snapshot.dispatches
            if snapshot
            else Dispatches(seconds(limits.resend_s), server.model.downloads.weights)
        )
        self._liveness = Liveness(seconds(limits.grace_s), seconds(limits.compute_s))
        self._present: dict[str, Presence] = {}
        self._refusals: dict[str, int] = {}
        self._lost: set[str] = set()
        self._arrived = snapshot.arrived if snapshot else {}
        self._since_close = self._stalled = self._latest_due = 0
        self._connected = True
        self._links, self._next_greeting = LinkWatch(self._liveness), 0
        self._has_queried = False

    # ---- start

    def begin(self, driver: Driver) -> None:
        """Wait for the clients, for a limited time."""
        self._report(Ready())
        for worker in self._invitations:
            self._invite(driver, worker, self._lives)
        driver.after(self._ready_wait, lambda: self._give_up(driver))

    def _invite(self, driver: Driver, worker: str, life: int) -> None:
        """Invite a worker that isn't there, if it is on another host."""
        if worker in self._invitations:
            self._absent[worker] = replace(self._invitations[worker], life=life).to_bytes()
            driver.transport.invite(worker, self._absent[worker])

    def _give_up(self, driver: Driver) -> None:
        """Start without the clients that are missing, if there are enough others."""
        if driver.origin is not None:
            return
        if (left := self._links.transfers.moved + self._ready_wait - monotonic_ns()) > 0:
            driver.after(left, lambda: self._give_up(driver))  # a worker is fetching the weights
            return
        condition = self._server.condition
        missing = [node for node in condition.nodes if node not in self._present]
        if len(self._present) < (condition.limits.min_trainers or condition.clients):
            self._crash(
                driver,
                f"{len(missing)} clients were missing after {in_seconds(self._ready_wait):.0f}"
                f" s: {', '.join(missing[:8])}",
            )
            return
        self._start(driver)
        self._lose(driver, missing, "it wasn't there at the start")

    def _on_presence(
        self, driver: Driver, worker: str, incarnation: str, presences: list[Presence]
    ) -> None:
        nodes = [presence.node for presence in presences]
        if self._workers.get(worker) != nodes:
            driver.refuse(worker, f"this run has no worker `{worker}` with {len(nodes)} clients")
            return
        fault = next(filter(None, map(self._find_difference, presences)), None)
        if fault is not None and worker in self._invitations:
            driver.refuse(worker, fault)
            return
        if fault is not None:
            self._crash(driver, fault)
            return
        self._liveness.present(worker, incarnation, monotonic_ns())
        if self._absent.pop(worker, None) is not None:
            driver.transport.invite(worker, b"")
        for presence in presences:
            self._present[presence.node] = presence
            if driver.origin is not None:
                self._send_open(driver, presence)
                driver.note(Peer(presence.node, up=True, why="announced again", planned=False))
                if presence.node in self._lost:
                    self._lost.remove(presence.node)
                    driver.deliver(SERVER, PeerUp(presence.node))
        if driver.origin is None and all(
            node in self._present for node in self._server.condition.nodes
        ):
            self._start(driver)

    def _find_difference(self, presence: Presence) -> str | None:
        if self._server.roster.devices[presence.node] != presence.profile:
            return (
                f"`{presence.node}` has a different modelled device than the server expects;"
                " use the same files and flame version for both"
            )
        for what in ("init", "data", "code"):
            mine, theirs = getattr(self._digests, what), getattr(presence, what)
            if mine != theirs:
                return (
                    f"`{presence.node}` has a different {what} digest ({theirs}) than the"
                    f" server ({mine}); use the same data, model and flame version for both"
                )
        return None

    def _send_open(self, driver: Driver, presence: Presence) -> None:
        """Send a client its open assignment, with full weights if it was restarted."""
        self._repeat(
            driver,
            presence.node,
            self._dispatches.present(presence.node, presence.incarnation, driver.now),
        )

    def _start(self, driver: Driver) -> None:
        """Start the clock, or continue it."""
        present = [self._present[node] for node in sorted(self._present)]
        driver.waited, self._since_close = 0, monotonic_ns()
        if (snapshot := self._snapshot) is not None:
            driver.resume(snapshot.pending)
            driver.waited, self._since_close = (
                snapshot.waited,
                monotonic_ns() - driver.now + snapshot.closed,
            )
        for presence in present:
            self._send_open(driver, presence)
        if self._snapshot is None:
            driver.origin = self._since_close = monotonic_ns()
            driver.deliver(SERVER, Started())

    def _crash(self, driver: Driver, reason: str) -> None:
        driver.deliver(SERVER, StopAsked(reason, "CRASH"))

    # ---- incoming messages

    def received(self, driver: Driver, inbound: Inbound) -> None:
        """Handle an update, a presence, a heartbeat or a last will."""
        if life_of(inbound.incarnation) < self._lives:
            driver.refuse(
                inbound.src,
                f"its incarnation {inbound.incarnation} is from before the run was resumed",
            )
            return
        match inbound.kind:
            case "message":
                self._message(driver, inbound)
            case "presence":
                self._on_presence(
                    driver,
                    inbound.src,
                    inbound.incarnation,
                    [msg for msg in inbound.messages if isinstance(msg, Presence)],
                )
            case "beat":
                self._on_heartbeat(driver, inbound.message)
            case "gone":
                driver.note(Fault("gone", inbound.src, "its connection was lost"))
                self._invite(driver, inbound.src, life_of(inbound.incarnation) + 1)

    def _message(self, driver: Driver, inbound: Inbound) -> None:
        msg = inbound.message
        if isinstance(msg, Query):
            self._on_query(driver, inbound.src, msg)
        elif driver.origin is None or not isinstance(msg, Update):
            when = " before the start" if driver.origin is None else ""
            driver.refuse(inbound.src, f"a client sent a {msg.kind}{when}")
        elif (fault := self._server.find_fault(inbound.src, msg)) is not None:
            self._refuse_update(driver, inbound.src, f"its update {msg.id} {fault}")
        elif self._dispatches.close(inbound.src, msg.id, driver.now):
            self._refusals.pop(inbound.src, None)
            self._arrived[msg.id] = (inbound.at_ns - (driver.origin or 0), msg.stamp)
            driver.deliver(SERVER, Received(inbound.src, msg))
        elif not self._dispatches.was_cancelled(inbound.src, msg.id):
            driver.note(
                Fault(
                    "duplicate",
                    inbound.src,
                    f"update {msg.id} is a duplicate, or was never requested",
                )
            )

    def _on_query(self, driver: Driver, node: str, query: Query) -> None:
        lost = self._dispatches.on_query(node, query, driver.now)
        if lost:
            driver.note(Fault("lost", node, f"assignment {query.id} or its update didn't arrive"))
        if lost and self._has_queried:  # once, or each client would get its own copy
            self._has_queried = False
            driver.transport.repeat_tensors()
        self._repeat(driver, node, lost)

    def _refuse_update(self, driver: Driver, node: str, why: str) -> None:
        """Refuse an invalid update. Its assignment stays open, so it is sent again."""
        driver.refuse(node, why)
        self._refusals[node] = self._refusals.get(node, 0) + 1
        if self._refusals[node] == REFUSALS:
            del self._refusals[node]
            self._lose(driver, [node], f"{REFUSALS} invalid updates in a row; {why}")

    def _on_heartbeat(self, driver: Driver, beat: Message) -> None:
        if isinstance(beat, Heartbeat):
            nodes = self._workers.get(beat.worker, ())
            owed = self._dispatches.on_heartbeat(nodes, set(beat.busy), driver.now)
            computing = max(beat.computing_ns, owed // 2)  # another one may have come before
            self._liveness.beat(beat.worker, beat.incarnation, computing, monotonic_ns())
            self._links.on_heartbeat(driver, beat, monotonic_ns())

    def connected(self, driver: Driver, again: bool) -> None:
        """After a lost connection, send all open assignments again."""
        self._connected = True
        if again:
            driver.transport.renew()
            self._liveness.reset(monotonic_ns())
            driver.note(
                Fault(
                    "reconnected",
                    SERVER,
                    "the connection was lost and restored; open assignments are sent again",
                )
            )
            for node, msg in self._dispatches.on_reconnect(driver.now):
                self._repeat(driver, node, [msg])

    def forgive_silence(self) -> None:
        """Count the workers' silence from now on, since this process has been busy."""
        self._liveness.reset(monotonic_ns())

    def disconnected(self, driver: Driver) -> None:
        """Stop checking for silent workers: without a connection none can be heard."""
        self._connected = False

    def ordered(self, driver: Driver, order: Order) -> None:
        """Carry out an order from the launcher."""
        match order:
            case AskStop(why=why, verdict=verdict):
                driver.deliver(SERVER, StopAsked(why, verdict))
            case WorkerLost(worker=worker, nodes=nodes, why=why):
                self._liveness.give_up(worker)
                self._lose(driver, nodes, why)
                if worker not in self._invitations:  # nobody starts it again
                    self._liveness.forget(worker)
                    self._lost.difference_update(nodes)
            case ShutOut(worker, why):
                self._shut_out(driver, worker, why)
            case WorkerRestarted(worker=worker, why=why):
                self._liveness.starting(worker, self._ready_wait, monotonic_ns())
                driver.note(Fault("respawn", worker, why))
            case Fetching(worker, done, total):
                self._links.transfers.saw(worker, "down", Arriving(done, total), monotonic_ns())
            case Orphaned() | Finish():
                driver.deliver(SERVER, StopAsked("the launcher has exited", "INTERRUPTED"))

    def _shut_out(self, driver: Driver, worker: str, why: str) -> None:
        """Refuse all further packets of a worker, and go on without its clients."""
        driver.transport.invite(worker, b"")
        driver.transport.shut_out(worker)
        self._absent.pop(worker, None)
        self._invitations.pop(worker, None)
        nodes = [node for node in self._workers[worker] if node not in self._lost]
        self.ordered(driver, WorkerLost(worker, nodes, why))

    def _lose(self, driver: Driver, nodes: list[str], why: str) -> None:
        if driver.origin is None:
            self._crash(driver, why)
            return
        for node in nodes:
            self._lost.add(node)
            self._dispatches.void(node)
            driver.deliver(SERVER, PeerDown(node, why))

    def beat(self, driver: Driver) -> None:
        """Ask for overdue assignments, and report silent workers and long transfers."""
        self._report(Alive(driver.now, self._connected))
        if not self._connected:
            return
        for worker, invitation in self._absent.items():  # somebody may have replaced the last one
            driver.transport.invite(worker, invitation)
        if is_due := driver.now >= self._next_greeting:  # workers wait `ready_wait_s` for one
            self._next_greeting = driver.now + self._ready_wait // 8
        for worker in self._invitations if is_due or driver.origin is None else self._absent:
            driver.transport.beat(Heartbeat(SERVER, self._digests.incarnation, [], 0), worker)
        if driver.is_behind:
            self._dispatches.postpone(driver.now)
        elif overdue := self._dispatches.overdue(driver.now):
            self._has_queried = True
            for node, query in overdue:
                driver.post(SERVER, node, query)
        if (text := self._links.look(driver, monotonic_ns())) is not None:
            self._report(Notice(text))
        self._check_workers(driver)
        self._check_delivery(driver)
        self._check_stall(driver)

    def _check_workers(self, driver: Driver) -> None:
        for worker in self._liveness.returned():
            self._report(Notice(f"`{worker}` is back"))
            if self._absent.pop(worker, None) is not None:
                driver.transport.invite(worker, b"")
            for node in filter(self._lost.__contains__, self._workers[worker]):
                self._lost.remove(node)
                driver.deliver(SERVER, PeerUp(node))
        now = monotonic_ns()
        # If this process has the slow link, the workers' packets wait at the broker.
        heard_until = now - driver.transport.link.backlog()
        for worker, incarnation, why in self._liveness.silent(heard_until):
            if worker in self._invitations:
                self._liveness.suspect(worker, self._ready_wait, now)
            else:
                self._liveness.starting(worker, self._ready_wait, now)
            self._report(Silent(worker, incarnation, why))
            if incarnation is not None:
                self._invite(driver, worker, life_of(incarnation) + 1)

    def _check_delivery(self, driver: Driver) -> None:
        """End the run if not even this process's echoes come back: no worker then seems silent."""
        limits = self._server.condition.limits
        idle_s = driver.transport.link.gauge.idle_beats * limits.heartbeat_s
        if idle_s > limits.ready_wait_s + limits.grace_s:
            why = f"the broker has delivered nothing for {idle_s:.0f} s"
            self._crash(driver, f"{why}\nhint: look at its access list, and resume the run")

    def _check_stall(self, driver: Driver) -> None:
        """Report, once per cycle, if it hasn't closed `grace_s` after its last update was due."""
        if driver.origin is None or self._stalled == self._since_close:
            return
        server, now = self._server, monotonic_ns()
        expected = driver.origin + server.roster.expected()
        if now - max(
            self._since_close, expected, self._links.transfers.moved
        ) > self._grace + seconds(server.condition.eval.seconds):
            self._stalled = self._since_close
            table = stuck_table(server.condition.nodes, server.roster, server.cycle, SHOWN_CLIENTS)
            self._report(Stalled(in_seconds(now - self._since_close), table))

    def _repeat(self, driver: Driver, node: str, messages: list[Message]) -> None:
        for msg in messages:
            driver.post(SERVER, node, msg, again=True)

    # ---- outgoing messages

    def outgoing(self, driver: Driver, src: str, to: str, msg: Message) -> list[Message]:
        """Return an assignment, preceded by the weights if the client needs them."""
        self._links.sends(msg)
        if isinstance(msg, Cancel):
            self._dispatches.cancel(to, msg.id)
            self._arrived.pop(msg.id, None)
        return self._dispatches.send(to, msg, driver.now) if isinstance(msg, Assign) else [msg]

    def stepped(self, driver: Driver, node: str, machine: StateMachine) -> None:
        """Record how late each released update was, and how long it waited for its turn."""
        now = driver.now
        for _, rank, client, assign in machine.released:
            if rank == UPDATE:
                arrived, due = self._arrived.pop(assign)
                if self._server.condition.commit_order == "stamp":
                    # A round that closes early in virtual time has still waited for declared dues.
                    due = self._latest_due = max(due, self._latest_due)
                driver.note(
                    Lateness(assign, client, in_seconds(arrived - due), in_seconds(now - arrived))
                )

    def on_idle(self, driver: Driver) -> None:
        """Called between steps, when it is safe to write a checkpoint."""
        if self._models is not None:
            self._models.prune(self._server.roster)
        if self._keep is not None and driver.origin is not None and driver.ended is None:
            version = self._server.cycle.progress.model_version
            if (
                self._keep(version, lambda: self._take_snapshot(driver, driver.origin or 0))
                and self._prune is not None
            ):
                roster = self._server.roster
                merged = {node: roster.last_merged(node) for node in roster.members}
                self._prune({node: job for node, job in merged.items() if job})

    def _take_snapshot(self, driver: Driver, origin: int) -> ServerSnapshot:
        closed = self._since_close - origin
        return ServerSnapshot(
            self._server,
            self._dispatches,
            self._arrived,
            driver.pending(),
            closed,
            driver.waited,
        )

    def fill(self, driver: Driver, record: Any) -> Any:
        """Add measured values to an AggRound, and report progress to the launcher."""
        if isinstance(record, AggRound):
            now, phases = driver.now, self._phases(driver)
            record = replace(
                record,
                wall_s=in_seconds(now),
                lag_s=in_seconds(now - record.stamp_ns),
                phases=phases,
            )
            self._report(Closed(now, record.at.after(committed=record.committed), record.in_flight))
        elif isinstance(record, AggEval):
            self._report(EvaluationReleased(record))
        return record

    def _phases(self, driver: Driver) -> dict[str, float]:
        """Split the time since the last close into waiting for messages and working."""
        now = monotonic_ns()
        total, waited = now - self._since_close, driver.waited
        self._since_close, driver.waited = now, 0
        return {"wait": in_seconds(waited), "work": in_seconds(total - waited)}

    def stopped(self, driver: Driver, node: str, stop: Stop) -> None:
        """End the run. The launcher is told first, so that it doesn't take exiting workers for
        crashes.
        """
        there = tuple(worker for worker in self._invitations if worker not in self._absent)
        counted_on = self._present.keys() - self._lost
        away = tuple(worker for worker in self._absent if counted_on & {*self._workers[worker]})
        self._report(Ended(stop.verdict, stop.reason, driver.now, there, away))
        driver.transport.end(End(stop.reason))
        driver.end(stop)
