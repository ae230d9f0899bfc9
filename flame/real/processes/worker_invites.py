"""Calls the workers that stay to a run (`flame.real.transport.invitations`).

The calls go on until the run ends, so a worker that is started again returns by itself, or at least
sends its records. The run's `workers.json` says which worker had which slot, and a resumed run
calls the same ones.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from math import inf
from pathlib import Path
from queue import SimpleQueue
from secrets import token_hex
from threading import Event, Thread
from time import monotonic

from pydantic import TypeAdapter

from flame.config.world import World
from flame.errors import ConfigError
from flame.real.processes.broker_connection import BrokerAddress, BrokerConnection, parse_broker
from flame.real.processes.broker_probe import plain
from flame.real.processes.worker_registry import WorkerList
from flame.real.transport.invitations import (
    CallAnswer,
    Dismissal,
    ListedWorker,
    WorkerCall,
    topics_of,
)
from flame.real.transport.mqtt_link import Raw
from flame.real.transport.packet_seals import new_key
from flame.runtime.storage.run_files import write_atomically
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir

SLOTS = "workers.json"
CALL_S, POLL_S, CONNECT_S = 1.0, 0.1, 30.0
LOYAL_S = 3 * CALL_S
"""How long a process may be silent before another one with its key is called."""
MISSED_S = 10.0
"""When to say that a worker doesn't answer."""
ROLL_CALL_S = 3.0


@dataclass(frozen=True, slots=True)
class News:
    """What the launcher should know about a worker.

    kind: `note` changes nothing. A worker that is `refused` or `crashed` doesn't try again, and one
        that is `removed` is no longer called.
    """

    slot: str
    kind: str
    text: str


@dataclass(slots=True)
class _Called:
    """call: the last one. answer, heard: the last answer, and when it came."""

    member: ListedWorker
    call: WorkerCall
    called: float = -inf
    answer: CallAnswer | None = None
    heard: float = -inf

    @property
    def title(self) -> str:
        return f"`{self.member.name}` ({self.call.slot})"


class Inviter:
    """The calls of one run. keys: of all its workers; new ones for those that aren't called.

    Raises ConfigError if the list of workers can't be read.
    """

    def __init__(self, run: Path, world: World, slots: Sequence[str]) -> None:
        self._world, self.workers = world, WorkerList(world.broker, world.broker_user)
        self.news: SimpleQueue[News] = SimpleQueue()
        self.keys = {slot: new_key() for slot in world.names}
        self._called: dict[str, _Called] = {}
        self._away: Sequence[str] | None = None
        members = self.workers.members() if slots else []
        session = token_hex(16)
        for slot, member in _deal(slots, members, _earlier_slots(run) if members else {}).items():
            call = WorkerCall(session, 0, run.name, slot)
            self._called[slot], self.keys[slot] = _Called(member, call), member.run_key(call)
        if self.names:
            write_atomically(run / SLOTS, self.names)

    @property
    def names(self) -> dict[str, str]:
        """The worker that is called to each slot."""
        return {slot: called.member.name for slot, called in self._called.items()}

    def ask_for_records(self, away: Sequence[str]) -> list[str]:
        """The run has ended without these workers. Returns those that are asked."""
        self._away = away
        return [slot for slot in away if slot in self._called]

    @contextmanager
    def calling(self) -> Iterator[None]:
        """Call in a thread. Raises ConfigError if the broker can't be used."""
        if not self._called:
            yield
            return
        world, over = self._world, Event()
        broker = parse_broker(world.broker, world.broker_user, world.broker_ca)
        with _line_to(broker, [called.member for called in self._called.values()]) as line:
            thread = Thread(target=self._keep_calling, args=(line, over), name="calls", daemon=True)
            thread.start()
            try:
                yield
            finally:
                over.set()
                thread.join()
                for called in self._called.values():
                    line.hint(*called.member.pack(replace(self._next_call(called), is_last=True)))

    def _keep_calling(self, line: BrokerConnection, over: Event) -> None:
        looked = monotonic()
        missed_at = looked + MISSED_S
        while not over.is_set():
            now = monotonic()
            if now - looked > CALL_S:
                looked = now
                self._drop_removed()
            if now > missed_at:
                missed_at = inf
                self._tell_missing()
            for called in self._called.values():
                if now - called.called > CALL_S:
                    called.called = now
                    line.hint(*called.member.pack(self._next_call(called)))
            if (mail := line.hear(POLL_S)) is not None:
                for called in self._called.values():
                    if answer := _answer_in(mail, called.member, called.call.session):
                        self._take(called, answer)

    def _next_call(self, called: _Called) -> WorkerCall:
        call = replace(called.call, number=called.call.number + 1)
        if self._away is not None:
            has_restarted = called.answer is not None and called.answer.state == "idle"
            if call.slot in self._away or has_restarted:
                call = replace(call, wants_records=True)
        called.call = call
        return call

    def _take(self, called: _Called, answer: CallAnswer) -> None:
        before, now = called.answer, monotonic()
        if before is not None:
            is_rival = answer.process != before.process and now - called.heard < LOYAL_S
            if is_rival or answer.number <= before.number:
                return
        called.answer, called.heard = answer, now
        if answer.state == "idle" and answer.challenge != called.call.challenge:
            called.called = -inf  # it waits for the call with its challenge
        called.call = replace(called.call, challenge=answer.challenge)
        is_known = before is not None and before.process == answer.process
        if before is not None and is_known and before.state == answer.state:
            return
        slot, about = called.call.slot, "\n".join(map(plain, answer.about.splitlines()[:20]))
        if answer.state == "busy":
            self.news.put(News(slot, "note", f"{called.title} is busy with `{about}`"))
        elif answer.state == "refused":
            self.news.put(News(slot, "refused", f"{called.title} can't join: {about}"))
        elif answer.state == "crashed":
            self.news.put(News(slot, "crashed", f"{called.title}: {about}"))

    def _tell_missing(self) -> None:
        for slot, called in self._called.items():
            if called.answer is None:
                text = (
                    f"{called.title} doesn't answer; start `flame worker` on its host, with the"
                    f" command that `flame workers add {called.member.name}` prints"
                )
                self.news.put(News(slot, "note", text))

    def _drop_removed(self) -> None:
        try:
            members = self.workers.members()
        except ConfigError:  # the run has its keys, and can go on
            return
        for slot, called in [*self._called.items()]:
            if called.member not in members:
                self.keys[slot] = new_key()  # for a server that is started again
                self._called = {kept: it for kept, it in self._called.items() if kept != slot}
                self.news.put(News(slot, "removed", f"{called.title} was shut out"))


def _deal(
    slots: Sequence[str], members: Sequence[ListedWorker], earlier: Mapping[str, str]
) -> dict[str, ListedWorker]:
    """Give each slot the worker that had it, or else the next free one, as long as there is one."""
    free = {member.name: member for member in members}
    dealt = {slot: free.pop(earlier[slot]) for slot in slots if earlier.get(slot) in free}
    dealt |= zip((slot for slot in slots if slot not in dealt), free.values(), strict=False)
    return {slot: dealt[slot] for slot in slots if slot in dealt}


def _earlier_slots(run: Path) -> dict[str, str]:
    """Return who had each slot before the run was resumed or extended."""
    shorter = origin_of(RunDir(run)).extends
    for folder in (run, *([run.with_name(shorter)] if shorter else [])):
        with suppress(OSError, ValueError):
            return TypeAdapter(dict[str, str]).validate_json((folder / SLOTS).read_bytes())
    return {}


def _line_to(broker: BrokerAddress, members: Sequence[ListedWorker]) -> BrokerConnection:
    filters = [member.topic(CallAnswer) for member in members]
    return BrokerConnection(broker, topics_of(broker.access.user), filters, CONNECT_S)


def _answer_in(mail: Raw, member: ListedWorker, session: str) -> CallAnswer | None:
    """Return the worker's answer in this session; None for anything else."""
    if mail.topic == member.topic(CallAnswer):
        with suppress(ValueError):
            if (answer := member.unpack(CallAnswer, mail.payload)).session == session:
                return answer
    return None


def roll_call(broker: BrokerAddress, members: Sequence[ListedWorker]) -> dict[str, CallAnswer]:
    """Return the answers of the workers that are there, by name. Raises ConfigError."""
    call, answers = WorkerCall(token_hex(16), 1), dict[str, CallAnswer]()
    with _line_to(broker, members) as line:
        for member in members:
            line.hint(*member.pack(call))
        until = monotonic() + ROLL_CALL_S
        while len(answers) < len(members) and (mail := line.hear(until - monotonic())):
            for member in members:
                if answer := _answer_in(mail, member, call.session):
                    answers[member.name] = answer
    return answers


def dismiss(broker: BrokerAddress, members: Sequence[ListedWorker], wait_s: float) -> None:
    """Tell workers that their keys are withdrawn, now or when they come. Raises ConfigError."""
    with BrokerConnection(broker, topics_of(broker.access.user), [], wait_s) as line:
        for member in members:
            topic, packet = member.pack(Dismissal())
            line.publish(topic, [packet], retain=True)
