"""`flame worker` without `--run`: answers the calls of launchers, and serves run after run.

Each run gets a new process, which joins it as a worker for one run would. So every run reads the
user's files and flame's as they are then, gives its memory back, and can't end the worker.

It serves one run at a time. Another launcher waits for `limits.ready_wait_s`, and then gives up.
"""

import os
import signal
import socket
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from multiprocessing import get_context
from pathlib import Path
from secrets import token_hex
from time import monotonic

from flame.errors import ConfigError
from flame.launch.folder.stop_requests import on_signals
from flame.real.processes.broker_connection import BrokerConnection, parse_broker
from flame.real.processes.remote_worker import Host, NotInvited, hand_in, join
from flame.real.processes.worker_registry import read_member
from flame.real.transport.invitations import (
    CallAnswer,
    Dismissal,
    ListedWorker,
    State,
    WorkerCall,
    topics_of,
)
from flame.real.transport.mqtt_link import Raw
from flame.real.transport.packet_seals import KEY, Unsealed
from flame.runtime.compute.executors import end_with_parent, without_main
from flame.store.rundir import RunName
from flame.system.flame_source import code_digest
from flame.system.processes import PipeEnd, fork_by_default

POLL_S = 0.25
CHALLENGE_S = 60.0
"""How long a challenge holds, so that nobody can keep a call for later."""
ABANDONED_S = 30.0
"""A run that hasn't called for so long gives way to the next."""
END_S = 10.0
STARTS = 4
"""How often the process of one run is started, if it ends without a result."""


@dataclass(frozen=True, slots=True)
class ServedRun:
    """How the process of a run has ended. With the state `idle` it may be started again."""

    state: State
    about: str = ""


class OfferedRun:
    """The process of one run. starts: counts it and those before it in the same session."""

    def __init__(self, host: Host, call: WorkerCall, key: bytes, starts: int) -> None:
        self.call, self.called, self.starts = call, monotonic(), starts
        self.sends_records = call.wants_records
        self.outcome: ServedRun | None = None
        context = get_context("spawn")
        self._pipe, theirs = context.Pipe(duplex=False)
        self._process = context.Process(target=_main, args=(host, call, key, theirs))
        with without_main():
            self._process.start()
        theirs.close()

    def look(self, say: Callable[[str], None]) -> None:
        """Pass on what the process says, and notice its end."""
        if self.outcome is not None:
            self._process.is_alive()  # so that it leaves the table of processes
            return
        has_ended = not self._process.is_alive()
        with suppress(EOFError, OSError):
            while self.outcome is None and self._pipe.poll():
                if isinstance(report := self._pipe.recv(), ServedRun):
                    self.outcome = report
                else:
                    say(report)
        if self.outcome is None and has_ended:
            self.outcome = ServedRun(
                "idle", f"its process ended with code {self._process.exitcode}"
            )
            if self._process.exitcode != -signal.SIGTERM:
                say(f"`{self.call.run}`: {self.outcome.about}")

    def end(self, say: Callable[[str], None]) -> None:
        """End the process: in order, if it takes no longer than END_S."""
        self._process.join(POLL_S)
        self._process.terminate()
        self._process.join(END_S)
        self._process.kill()
        self._process.join()
        self.look(say)
        self._pipe.close()


def _main(host: Host, call: WorkerCall, key: bytes, pipe: PipeEnd) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # until it has joined; the worker ends it
    fork_by_default()
    # At once, so that the broker sends the last will, and the run invites the worker again.
    end_with_parent(lambda: os._exit(1))
    try:
        work = hand_in if call.wants_records else join
        stop = work(host, call.run, call.slot, key, pipe.send)
        states: dict[str, State] = {"COMPLETED": "done", "CRASH": "crashed"}
        outcome = ServedRun(states.get(stop.verdict, "idle"), stop.reason)
    except ConfigError as error:
        pipe.send(str(error))
        state: State = "idle" if isinstance(error, NotInvited) else "refused"
        outcome = ServedRun(state, f"{error.what}\nhint: {error.hint}")
    except Exception as error:
        traceback.print_exception(error)
        outcome = ServedRun("refused", f"{type(error).__name__}: {error}")
    pipe.send(outcome)


class PersistentWorker:
    """Decides what to do about each packet. start: creates a `OfferedRun`."""

    def __init__(
        self,
        member: ListedWorker,
        start: Callable[[WorkerCall, bytes, int], OfferedRun],
        say: Callable[[str], None],
    ) -> None:
        self._member, self._start, self._say = member, start, say
        self._process, self._has_warned = token_hex(8), False
        self.job: OfferedRun | None = None
        self._draw_challenge()

    def _draw_challenge(self) -> None:
        self._challenge, self._drawn = token_hex(16), monotonic()

    def take(self, mail: Raw) -> CallAnswer | None:
        """Return the answer to a call. Raises ConfigError if the worker is dismissed."""
        member = self._member
        try:
            if mail.topic == member.topic(WorkerCall):
                return self._answer(member.unpack(WorkerCall, mail.payload))
            member.unpack(Dismissal, mail.payload)
        except ValueError as error:
            if isinstance(error, Unsealed) and mail.payload and not self._has_warned:
                self._has_warned = True
                self._say(
                    f"a call for `{member.name}` was refused, as it has another key than {KEY};"
                    f" `flame workers add {member.name}` on the launcher's host prints its key"
                )
            return None
        raise ConfigError(
            f"the key of `{member.name}` was withdrawn",
            f"`flame workers add {member.name}` on the launcher's host makes a new one",
        )

    def _answer(self, call: WorkerCall) -> CallAnswer:
        if monotonic() - self._drawn > CHALLENGE_S:
            self._draw_challenge()
        found = self._state_for(call)
        is_fresh = call.challenge == self._challenge and not call.is_last
        is_a_name = RunName.parse(call.run) and Path(call.run).name == call.run
        if found.state == "idle" and is_fresh and is_a_name:
            self._join(call)
            found = ServedRun("serving")
        own = (self._process, self._challenge, found.state, found.about)
        return CallAnswer(call.session, call.number, *own, socket.gethostname(), code_digest())

    def _state_for(self, call: WorkerCall) -> ServedRun:
        job = self.job
        if job is None:
            return ServedRun("idle")
        if job.call.session != call.session:
            is_wanted = monotonic() - job.called < ABANDONED_S and job.call.run != call.run
            if job.outcome is None and is_wanted:
                return ServedRun("busy", job.call.run)
            return ServedRun("idle")
        if call.number > job.call.number:
            job.call, job.called = call, -inf if call.is_last else monotonic()
        if job.outcome is None:
            is_too_late = job.call.wants_records and not job.sends_records
            return ServedRun("idle" if is_too_late else "serving")
        if job.outcome.state == "idle" and job.starts >= STARTS:
            return ServedRun(
                "refused", f"it has tried {STARTS} times, and then {job.outcome.about}"
            )
        return job.outcome

    def _join(self, call: WorkerCall) -> None:
        self._draw_challenge()
        before, starts = self.job, 1
        if before is not None:
            before.end(self._say)
            if before.call.session == call.session:
                starts += before.starts
        self.job = self._start(call, self._member.run_key(call), starts)


def stay(host: Host, say: Callable[[str], None]) -> None:
    """Serve runs until Ctrl-C or TERM. Name and key come from the environment (`KEY`).

    Raises ConfigError if the broker can't be used, or if the key is withdrawn.
    """
    broker = parse_broker(host.broker, host.user, host.ca)
    try:
        member = read_member(os.environ.get(KEY, ""), host.user)
    except ValueError as error:
        raise ConfigError(
            f"the environment variable {KEY} has no key of a worker that stays: {error}",
            "use the whole command that `flame workers add` prints, or add `--run` for a key that"
            " `flame run` has printed",
        ) from None
    worker = PersistentWorker(
        member, lambda call, key, starts: OfferedRun(host, call, key, starts), say
    )
    filters, signals = [member.topic(WorkerCall), member.topic(Dismissal)], list[str]()
    with (
        BrokerConnection(broker, topics_of(host.user), filters, host.wait_s) as line,
        on_signals(signals.append),
    ):
        say(f"`{member.name}` waits for runs at {host.broker}; press Ctrl-C to stop")
        try:
            while not signals:
                mail = line.hear(POLL_S)
                if worker.job is not None:
                    worker.job.look(say)
                if mail is not None and (answer := worker.take(mail)) is not None:
                    line.hint(*member.pack(answer))
        finally:
            if worker.job is not None:
                worker.job.end(say)
