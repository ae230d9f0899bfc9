"""Watches a real run: its processes, the broker, signals, and the limit on wall time.

    a worker dies before it was ready     the run ends as CRASH, with the end of the worker's log
    a worker dies later                   it is restarted, at most `respawns` times; then its
                                          clients are lost
    the server dies or is silent          CRASH, with the end of its log; then `flame.real.run`
                                          continues the run from its last checkpoint
    the broker dies                       it is restarted on the same port, at most `respawns`
                                          times; an external one may be away for `ready_wait_s`
                                          after a process has noticed it
    a worker that stays can't join        CRASH with its reason, if the run can't start without it
    no cycle closes                       a note says which clients the run waits for
    Ctrl-C, TERM, `flame stop`, a crash,  the server is asked to end the run within END_WAIT_S;
    the limit on wall time                a second signal stops waiting

Everything happens in a single loop.
"""

import signal
from dataclasses import dataclass
from math import inf
from multiprocessing.connection import wait
from pathlib import Path
from time import monotonic
from typing import Any

import psutil

from flame.config.fleet.faults import BROKER
from flame.core.messages import SERVER
from flame.core.time import in_seconds
from flame.launch.folder.stop_requests import StopRequest
from flame.launch.progress_ui import Ui
from flame.real.brokers.broker import Broker, BrokerError, ExternalBroker
from flame.real.control_messages import (
    Alive,
    AskStop,
    Closed,
    Crashed,
    Ended,
    EvaluationReleased,
    Finish,
    Ready,
    ShutOut,
    Silent,
    Stalled,
    WorkerLost,
    WorkerRestarted,
)
from flame.real.processes.process_group import Child, ProcessGroup
from flame.real.processes.record_collection import collect_records
from flame.real.processes.worker_invites import Inviter
from flame.real.transport.packet_seals import KEY, write_key
from flame.runtime.storage.checkpoint import NAME as CHECKPOINT
from flame.store.rundir import RunDir
from flame.system.processes import PipeEnd
from flame.system.quoting import shell_word
from flame.system.time_limits import Ceilings
from flame.system.warning import Notice, heard_by, inform, tell

POLL_S, SOON_S = 0.5, 0.02
BROKER_CHECK_S = 1.0
END_WAIT_S = 10.0
GRACES_OF_SERVER = 4
"""How many times `grace_s` the server may be silent: it may be busy with a large sum."""

NO_FORK_SERVER = 255
"""The exit code of all processes once their fork server has ended, even if they still run."""
TERMINATED = (-signal.SIGTERM, NO_FORK_SERVER)
"""Exit codes after TERM to a whole job."""

LOG_TAIL_BYTES = 2000


@dataclass(slots=True)
class LastSeen:
    """How a run ended, as seen from outside.

    last: the last closed cycle.
    lost: whether the server was killed, or silent.
    """

    verdict: str
    reason: str
    last: Closed | None
    lost: bool = False


class RunMonitor:
    """Watches one run.

    kills: when to kill which process on purpose, in order. Each is removed when it is done.
    """

    def __init__(
        self,
        fleet: ProcessGroup,
        broker: Broker,
        ui: Ui,
        wanted: StopRequest,
        kills: list[tuple[float, str]],
        caller: Inviter,
    ) -> None:
        self._fleet, self._caller = fleet, caller
        self._broker = broker
        self._run, condition = fleet.spec.run, fleet.spec.condition
        self._ui = ui
        self._wanted, self._kills = wanted, kills
        self._origin: float | None = None
        self._condition, self._limits = condition, condition.limits
        self._ceilings = Ceilings(condition.stop.wall_s, condition.stop.cpu_s)
        self._ended: Ended | None = None
        self._asked: tuple[str, str, float] | None = None
        self._beyond_asking: str | None = None
        self._last: Closed | None = None
        self._heard: float | None = None
        self._broker_restarts, self._broker_checked = 0, monotonic()
        self._broker_lost: float | None = None
        self._server_lost = False
        self._server_is_connected = True

    def until_end(self) -> LastSeen:
        """Watch until the run has ended and its processes have exited."""
        self._invite()
        while not self._over():
            self._look()
        if self._ended is not None:
            late = self._caller.ask_for_records(self._ended.away)
            self._see_out()
            self._collect((*self._ended.remote, *late))
            return LastSeen(self._ended.verdict, self._ended.reason, self._last)
        verdict, reason = "CRASH", self._beyond_asking or ""
        if self._asked and not self._beyond_asking:
            verdict, reason, _ = self._asked
        return LastSeen(verdict, reason, self._last, self._server_lost)

    def _invite(self) -> None:
        """Say which workers are called, and show how to start each other one on its host."""
        called = self._caller.names
        uncalled = [worker for worker in self._fleet.spec.remote() if worker not in called]
        if called:
            names = ", ".join(f"{name} ({slot})" for slot, name in called.items())
            inform(f"calling {names}")
        elif uncalled and (others := self._caller.workers.others()):
            inform(
                f"no worker is called, as you have added none for {self._caller.workers.title}, but"
                f" only for {', '.join(others)}"
            )
        if not uncalled:
            return
        world = RunDir(self._run).world
        flags = [("--run", self._run.name)]
        flags += [("--broker-user", world.broker_user)] if world.broker_user else []
        flags += [("--broker-ca", world.broker_ca)] if world.broker_ca else []
        flags += [("--allow", name) for name in self._condition.external]
        words = " ".join(f"{flag} {shell_word(value)}" for flag, value in flags)
        where = f"{self._broker.host}:{self._broker.port} {words}"
        for worker in uncalled:
            key = write_key(worker, self._fleet.spec.keys[worker])
            command = f"{KEY}={key} flame worker --join {where}"
            tell(Notice(f"waiting for {worker} to join: {command}", topic="key"))

    def _over(self) -> bool:
        waited_enough = self._asked is not None and (
            monotonic() > self._asked[2] or self._wanted.again or self._server.buried
        )
        return self._ended is not None or self._beyond_asking is not None or waited_enough

    def _ask(self, verdict: str, why: str) -> None:
        """Ask the server to end the run. The first reason counts."""
        if self._asked is None:
            self._asked = (verdict, why, monotonic() + END_WAIT_S)
            self._server.tell(AskStop(why, verdict))

    # ---- one look

    def _look(self) -> None:
        watched = [child for child in self._fleet.children.values() if not child.buried]
        pipes = {child.pipe: child for child in watched}
        sentinels = [child.process.sentinel for child in watched]
        for ready in wait([*pipes, *sentinels], min(POLL_S, max(SOON_S, self._until_kill()))):
            if isinstance(ready, PipeEnd):
                self._read(pipes[ready])
        for child in watched:
            if not child.process.is_alive() and not self._over():
                self._on_death(child)
        if self._asked is None and (why := self._wanted.why) is not None:
            self._ask("INTERRUPTED", why)
        self._check_callees()
        self._check_server()
        self._check_broker()
        self._check_ceiling()
        self._cause_fault()

    def _read(self, child: Child) -> None:
        try:
            while child.pipe.poll():
                self._report(child, child.pipe.recv())
        except EOFError, OSError:
            return

    def _hear_server(self, report: Any) -> None:
        self._heard = monotonic()
        if isinstance(report, Alive):
            self._server_is_connected = report.is_connected
        if isinstance(report, Alive | Closed) and report.now:
            self._origin = monotonic() - in_seconds(report.now)

    def _report(self, child: Child, report: Any) -> None:
        if child.name == SERVER:
            self._hear_server(report)
        match report:
            case Ready():
                child.ready = True
            case Closed(now, at, in_flight):
                self._last = report
                self._ui.closed(now, in_seconds(now), at, in_flight)
            case EvaluationReleased(record):
                self._ui.scored(record.score, record.loss)
                self._ui.evaluated(record)
            case Silent(worker, incarnation, why) if worker in self._fleet.spec.remote():
                self._on_silence(worker, incarnation, why)
            case Silent(worker, incarnation, why) if incarnation in (
                None,
                self._fleet.children[worker].incarnation,
            ):
                inform(f"`{worker}` is silent ({why}), so it is restarted")
                self._fleet.kill(worker)
            case Stalled(seconds, waits):
                inform(
                    f"the server has made no progress for {seconds:.0f} s; waiting for:\n{waits}"
                )
            case Crashed(name, error) if name == SERVER:
                self._beyond_asking = f"{name}: {error}"
            case Crashed(name, error):
                self._ask("CRASH", f"{name}: {error}")
            case Ended():
                self._ended = report
            case Notice():
                tell(report)

    def _on_silence(self, worker: str, incarnation: str | None, why: str) -> None:
        """A worker on another host is silent. It may join again for a while; then its clients are
        lost.
        """
        if incarnation is not None:
            inform(f"`{worker}` is silent ({why}); it may join again with the same command")
        else:
            inform(f"`{worker}` hasn't joined again; its clients are lost")
            nodes = self._fleet.spec.remote()[worker]
            self._server.tell(WorkerLost(worker, nodes, f"{why}, and it didn't join again"))

    def _on_death(self, child: Child) -> None:
        """Handle the end of a process, after reading its last messages and the server's."""
        if child.process.exitcode == NO_FORK_SERVER and not self._fleet.join([SERVER], POLL_S):
            child = self._server  # whichever was noticed first, a restart wouldn't help
        for speaker in (child, self._server):
            self._read(speaker)
        if self._over():
            return
        child.buried = True
        how = f"`{child.name}` ended with exit code {child.process.exitcode}"
        if child.process.exitcode in TERMINATED and (why := self._wanted.after_a_death()):
            self._ask("INTERRUPTED", why)
        elif child.name == SERVER:
            self._beyond_asking = f"{how}\n{log_tail(self._run, child.name)}"
            self._server_lost = (child.process.exitcode or 0) < 0
        elif not (child.ready or child.respawns):
            self._ask("CRASH", f"{how}\n{log_tail(self._run, child.name)}")
        elif child.respawns < self._limits.respawns:
            inform(f"{how}; restarted ({child.respawns + 1} of {self._limits.respawns})")
            self._server.tell(WorkerRestarted(child.name, how))
            self._fleet.restart(child)
        else:
            inform(
                f"{how}; it was restarted {self._limits.respawns} times already, so its clients"
                " are lost"
            )
            self._server.tell(
                WorkerLost(child.name, child.nodes, f"{how}; it was restarted too often")
            )

    @property
    def _server(self) -> Child:
        return self._fleet.children[SERVER]

    def _check_callees(self) -> None:
        while not self._caller.news.empty():
            news = self._caller.news.get()
            is_needed = self._origin is None and self._limits.min_trainers is None
            if news.kind == "crashed" or (news.kind == "refused" and is_needed):
                self._ask("CRASH", news.text)
                continue
            inform(news.text)
            if news.kind == "removed":
                self._server.tell(ShutOut(news.slot, news.text))

    def _check_server(self) -> None:
        bound = GRACES_OF_SERVER * self._limits.grace_s
        if self._heard is not None and monotonic() - self._heard > bound and not self._over():
            self._beyond_asking = (
                f"the server has been silent for {bound:.0f} s\n{log_tail(self._run, SERVER)}"
            )
            self._server_lost = True

    def _check_broker(self) -> None:
        now = monotonic()
        if now - self._broker_checked < BROKER_CHECK_S or self._over() or self._wanted.why:
            return
        self._broker_checked = now
        if not self._may_lack_broker() or self._broker.alive():
            self._broker_lost = None
        elif self._broker_restarts >= self._limits.respawns:
            self._ask(
                "CRASH",
                f"the broker at {self._broker.host}:{self._broker.port} died"
                f" {self._broker_restarts + 1} times",
            )
        else:
            self._revive_broker(now)

    def _may_lack_broker(self) -> bool:
        """Asking an external broker takes a new connection, which a full line delays for too long.

        So it is asked only while a process has to connect again.
        """
        if not (isinstance(self._broker, ExternalBroker) and self._server_is_connected):
            return True
        children = self._fleet.children.values()
        return any(child.respawns and not (child.ready or child.buried) for child in children)

    def _revive_broker(self, now: float) -> None:
        try:
            self._broker.restart()
        except BrokerError as error:
            if self._broker_lost is None:
                self._broker_lost = now
                inform(f"the broker at {self._broker.host}:{self._broker.port} doesn't respond")
            elif now - self._broker_lost > self._limits.ready_wait_s:
                self._ask("CRASH", str(error))
            return
        self._broker_restarts += 1
        inform(
            f"the broker died and was restarted on port {self._broker.port}"
            f" ({self._broker_restarts} of {self._limits.respawns})"
        )

    def _check_ceiling(self) -> None:
        if reached := self._ceilings.reached():
            self._ask("WALL_CEILING", reached)

    def _until_kill(self) -> float:
        """Return the seconds until the next process is killed on purpose."""
        if not self._kills or self._origin is None:
            return inf
        return self._origin + self._kills[0][0] - monotonic()

    def _cause_fault(self) -> None:
        """Kill a process if it is time for that, as soon as it is up and the run could continue."""
        if self._until_kill() > 0 or self._over():
            return
        name = self._kills[0][1]
        if name == BROKER:
            if self._broker.pid is None or not self._broker.alive():
                return
            psutil.Process(self._broker.pid).kill()
        else:
            is_safe = name != SERVER or (self._run / CHECKPOINT).exists()
            if not (is_safe and self._fleet.children[name].ready):
                return
            self._fleet.kill(name)
            self._fleet.join([name], END_WAIT_S)  # or the next kill might hit the same process
        del self._kills[0]
        inform(f"`{name}` is killed on purpose")

    # ---- the end

    def _collect(self, there: tuple[str, ...]) -> None:
        """Fetch the records of remote workers, until the user asks (again) to stop."""
        wanted, before = self._wanted, self._wanted.why
        has_started = self._ended is not None and self._ended.now > 0
        with heard_by(tell if has_started else lambda notice: None):  # or no record is missed
            collect_records(self._fleet.spec, there, lambda: wanted.again or wanted.why != before)

    def _see_out(self) -> None:
        """Wait until the workers have exited; then let the server clear the run's topics."""
        workers = [name for name in self._fleet.children if name != SERVER]
        self._fleet.join(workers, END_WAIT_S)
        self._server.tell(Finish())
        self._fleet.join([SERVER], END_WAIT_S)


def log_tail(run: Path, name: str) -> str:
    """Return the last lines of a process's log."""
    path = run / "logs" / f"{name}.log"
    if not path.exists():
        return f"  (no {path.name})"
    with path.open("rb") as file:
        file.seek(max(0, path.stat().st_size - LOG_TAIL_BYTES))
        lines = file.read().decode(errors="replace").splitlines()
    return "\n".join(f"  {path.name}: {line}" for line in lines[-12:])
