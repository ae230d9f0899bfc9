"""How a launcher calls the workers that stay from run to run, and invites any to a run. No IO.

Launcher and worker share a lasting key, with which they seal these messages:

    launcher    Call                           Call(challenge)                      Call ...
    worker            Answer(idle, challenge)                   Answer(serving)

A worker starts a run only for a call with its present challenge, a random number that it uses once.
So a recorded call starts nothing. An answer counts only for the newest calls of its own session.

Both ends derive the key of the run from the lasting key and the session, which the launcher draws
whenever it starts or resumes a run. So no key passes the broker, and no packet fits another run.
"""

import re
from dataclasses import asdict, dataclass, field
from secrets import token_bytes
from typing import Any, Literal, Self, cast

import orjson
from blake3 import blake3
from pydantic import TypeAdapter, ValidationError

from flame.real.transport.packet_seals import KEY_BYTES, seal, unseal
from flame.real.transport.topics import Topics

LASTING_KEY_BYTES = 32
NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_-]{0,39}")

State = Literal["idle", "busy", "serving", "done", "refused", "crashed"]
"""`busy`: with the run of another launcher. The last four are about the caller's run."""


@dataclass(frozen=True)
class WorkerCall:
    """number: counts the calls of a session.
    run: the run to join, as the worker `slot`; empty if the launcher only asks who is there.
    wants_records: the run has ended without this worker, which should only send what it has.
    is_last: the run is over.
    """

    session: str
    number: int
    run: str = ""
    slot: str = ""
    challenge: str = ""
    wants_records: bool = False
    is_last: bool = False


@dataclass(frozen=True)
class CallAnswer:
    """session, number: of the call.
    process: tells two workers apart that were started with one key.
    about: the other run if it is busy, or the reason if it has refused or crashed.
    code: its version of flame.
    """

    session: str
    number: int
    process: str
    challenge: str
    state: State
    about: str
    host: str
    code: str


@dataclass(frozen=True)
class Dismissal:
    """The key is withdrawn. That never changes, so it does no harm if this is repeated."""


_ADAPTERS: dict[type, TypeAdapter[Any]] = {
    kind: TypeAdapter(kind) for kind in (WorkerCall, CallAnswer, Dismissal)
}


def topics_of(user: str | None) -> Topics:
    return Topics("workers", user)


@dataclass(frozen=True)
class ListedWorker:
    """A worker that stays, with its lasting key. user: at the broker."""

    name: str
    key: bytes = field(repr=False)
    user: str | None = None

    @classmethod
    def new(cls, name: str, user: str | None) -> Self:
        return cls(name, token_bytes(LASTING_KEY_BYTES), user)

    def run_key(self, call: WorkerCall) -> bytes:
        """Return the key that seals its packets in the run of a call."""
        hasher = blake3(self.key, derive_key_context="flame-fl 2026-12-26 key of a run")
        return hasher.update(f"\0{call.session}\0{call.run}\0{call.slot}".encode()).digest(
            KEY_BYTES
        )

    def topic(self, kind: type) -> str:
        """Return where messages of a kind travel. Each key has its own place for a dismissal."""
        topics = topics_of(self.user)
        if kind is Dismissal:
            mark = blake3(self.key, derive_key_context="flame-fl 2026-12-26 mark of a key")
            return topics.of("end", f"{self.name}-{mark.hexdigest(8)}")
        return topics.of("to" if kind is WorkerCall else "from", self.name)

    def pack(self, message: WorkerCall | CallAnswer | Dismissal) -> tuple[str, bytes]:
        """Return topic and sealed packet."""
        topic = self.topic(type(message))
        return topic, seal(_ADAPTERS[type(message)].dump_json(message), self.key, topic)

    def unpack[Message: (WorkerCall, CallAnswer, Dismissal)](
        self, kind: type[Message], packet: bytes
    ) -> Message:
        """Raises Unsealed if the packet has another key, and ValueError if it can't be read."""
        opened = unseal(packet, self.key, self.topic(kind))
        return cast(Message, _ADAPTERS[kind].validate_json(bytes(opened)))


# ---- What a worker on another host needs to join a run. The server publishes it on the worker's
# topic `invite`, as long as the worker isn't there.
#
# The reader may be another version of flame, so this is plain JSON with a schema number and the
# digest of the code.


SCHEMA = 2


class BadInvitation(ValueError):
    """An invitation that can't be read. str() says why."""


@dataclass(frozen=True, slots=True)
class Invitation:
    """condition, world: as JSON. init, data, code: digests that a worker must share.
    life: smallest number that the worker's next incarnation may have.
    place: where the run continues, if it was resumed: ns since ready, and the last assignment.
    lives: number of incarnations that workers had before this server was started.
    fingerprints: of run and condition, for a worker that lacks the file of `start_from`.
    modules: the digest of each file of the user's code.
    extends: the shorter run that this one continues.
    work: the contents of its `work.json`, if it has one.
    """

    run: str
    condition: dict[str, Any]
    world: dict[str, Any]
    init: str
    data: str
    code: str
    life: int = 0
    place: tuple[int, int] | None = None
    lives: int = 0
    schema: int = SCHEMA
    fingerprints: tuple[str, str] | None = None
    modules: dict[str, str] = field(default_factory=dict)
    extends: str | None = None
    work: str | None = None

    def to_bytes(self) -> bytes:
        return orjson.dumps(asdict(self))

    @classmethod
    def from_bytes(cls, payload: bytes) -> Self:
        """Parse an invitation. Raises BadInvitation."""
        try:
            plain = orjson.loads(payload)
            schema = plain.get("schema") if isinstance(plain, dict) else None
            if schema not in (None, SCHEMA):
                raise BadInvitation(
                    f"it has schema {schema}, but this version reads {SCHEMA}; use the version that"
                    " wrote it"
                )
            return TypeAdapter(cls).validate_json(payload, strict=True)
        except orjson.JSONDecodeError as error:
            raise BadInvitation(f"it can't be read: {error}") from None
        except ValidationError as error:
            fault = error.errors()[0]
            place = ".".join(map(str, fault["loc"]))
            raise BadInvitation(f"it can't be read: `{place}`: {fault['msg']}") from None
