"""The transport between the processes of a real run: messages, presence, heartbeats and the end,
over MQTT.

Outgoing messages are encoded (`codec`), put into an envelope (`envelope`), split (`chunks`), sealed
(`packet_seals`) and sent in order (`mqtt_link`). Incoming packets are put into the driver's mailbox
as `Raw`. The driver's loop passes each to `open`, which reverses these steps and checks each.
Invalid data becomes `Refused` with a reason; nothing from the network raises an exception.

    driver    transport.send(...)               transport.open(mail) -> Inbound | Refused | None
                    |                                    ^
    link      its threads   ---- broker ---->  mailbox_put(Raw | Connected | Disconnected | Delayed)

Tensors travel once to each process: if a message has the same tensors as the last one to that
process, they are left out, and the envelope names the earlier message. So hundreds of clients in a
few processes are sent a model a few times, and share its memory. Traffic is still counted for each
client, as they stand for devices.

While both ends are connected, messages arrive in order per sender, and each is returned once. If a
connection is lost, messages may be lost or reordered, as brokers differ in what they keep. The
session layer (`session`) sends again what wasn't answered. A restarted broker has lost its retained
messages: call `renew` on Connected(again=True).
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic
from typing import Any, Literal

from flame.config.sections import Limits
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
    Weights,
)
from flame.core.tensor import Tensor
from flame.real.transport import chunks, envelope, topics
from flame.real.transport.chunks import ChunkError, MessageId, Reassembly
from flame.real.transport.connection_gauge import Arriving
from flame.real.transport.credentials import ANONYMOUS, Access
from flame.real.transport.envelope import Envelope, EnvelopeError
from flame.real.transport.mqtt_link import (
    Mail,
    MqttLink,
    Raw,
    TransportError,
    Wiring,
)
from flame.real.transport.packet_seals import Unsealed, new_key, seal, unseal
from flame.real.transport.session import life_of
from flame.real.transport.topics import Topics, check_level
from flame.runtime import codec
from flame.runtime.codec import Buffer, CodecError

MAX_WILL = 65_535
"""Limit on a last will: MQTT stores its length in two bytes."""
MAX_RETAINED = 1 << 20
"""Limit on a presence, which must be a single packet, since the broker retains one per topic."""

Kind = Literal["message", "presence", "gone", "beat", "end"]
INBOUND: dict[topics.Kind, Kind] = {
    "from": "message",
    "to": "message",
    "presence": "presence",
    "beat": "beat",
    "alive": "beat",
    "end": "end",
}
ALLOWED: dict[topics.Kind, Any] = {
    "from": Assign | Update | Weights | Query,
    "to": Assign | Cancel | Weights | Query,
    "presence": Presence,
    "beat": Heartbeat,
    "alive": Heartbeat,
    "end": End,
}
"""The messages of each kind of topic."""


@dataclass(slots=True)
class Inbound:
    """A decoded and checked message.

    kind: `message` for a node; `presence`: the clients of worker `src` are there; `gone`: `nodes`
        of worker `src` have left;
        `beat`: a heartbeat of its main loop; `end`: the run is over.
    at_ns: monotonic time at which the last packet arrived.
    """

    kind: Kind
    src: str
    dst: str
    incarnation: str
    messages: list[Message]
    nodes: list[str]
    at_ns: int

    @property
    def message(self) -> Message:
        """The only message, for the kinds `message`, `beat` and `end`."""
        return self.messages[0]


@dataclass(frozen=True, slots=True)
class Refused:
    """An invalid packet or message.

    why: for a Fault record.
    worker: whose key it has; empty if it has none.
    """

    topic: str
    why: str
    worker: str = ""


class _Misplaced(ValueError):
    """A message that isn't allowed on its topic."""


@dataclass(slots=True)
class _Heard:
    """What has arrived on the topics of one worker. Each has its own, so none can get in the way of
    another.

    life: its last announced incarnation. gone: whether that has left.
    newest: incarnation and number of the last presence, and of the last heartbeat.
    last: sender, message and index of the newest chunk; at_ns: when it came.
    """

    parts: Reassembly = field(default_factory=Reassembly)
    life: str = ""
    gone: bool = False
    newest: dict[topics.Kind, tuple[int, int]] = field(default_factory=dict)

    last: tuple[bytes, int, int] = (b"", 0, 0)
    at_ns: int = 0

    def saw(self, chunk: chunks.Chunk, at_ns: int) -> None:
        """Note a chunk, unless it is an old one that came again."""
        place = (*chunk.id, chunk.index)
        if place[0] != self.last[0] or place > self.last:
            self.last, self.at_ns = place, at_ns

    def is_new(self, kind: topics.Kind, outside: Envelope, number: int, *, leaves: bool) -> bool:
        """Whether a presence or heartbeat is no repetition. leaves: it is a last will, which was
        written before all others.
        """
        if leaves:
            was_there, self.gone = not self.gone, True
            return was_there
        place = life_of(outside.incarnation), number
        if place <= self.newest.get(kind, (0, 0)):
            return False
        self.newest[kind] = place
        self.gone = self.gone and kind != "presence"
        return True


@dataclass(slots=True)
class MqttTransport:
    """One process's end of the transport.

    name: of the process: `aggregator`, or that of a worker.
    incarnation: of the process.
    slots: the clients of each worker, for the server; a worker needs only its own.
    keys: the key of each of these workers.
    mailbox_put: receives packets, called from another thread.
    hears: also subscribe to the server's heartbeats, for workers without a launcher.
    link: the connection to the broker, which knows how busy and how slow it is.
    """

    run: str
    name: str
    incarnation: str
    host: str
    port: int
    slots: Mapping[str, Sequence[str]]
    keys: Mapping[str, bytes]
    mailbox_put: Callable[[Mail], None]
    limits: Limits
    link_of: Callable[[Wiring], MqttLink] = MqttLink
    hears: bool = False
    access: Access = ANONYMOUS
    link: MqttLink = field(init=False)
    _topics: Topics = field(init=False)
    _sender: bytes = field(init=False)
    _sequence: int = 0
    _hosts: dict[str, str] = field(init=False)
    _heard: dict[str, _Heard] = field(init=False)
    _sent: dict[str, tuple[int, dict[str, Tensor]]] = field(default_factory=dict)
    _received: tuple[str, MessageId, dict[str, Tensor]] | None = None
    _retained: dict[str, Callable[[], bytes]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        for what, name in (
            ("process", self.name),
            ("incarnation", self.incarnation),
            *(("worker", worker) for worker in self.slots),
        ):
            check_level(what, name)
        self._hosts = {node: worker for worker, nodes in self.slots.items() for node in nodes}
        self._heard = {worker: _Heard() for worker in self.slots}
        self._topics = Topics(self.run, self.access.user)
        self._sender = chunks.sender_of(self.run, self.name, self.incarnation)
        self.link = self.link_of(self._wiring())

    @property
    def nodes(self) -> Sequence[str]:
        """The state machines of this process."""
        return [SERVER] if self._aggregates else self.slots[self.name]

    @property
    def _aggregates(self) -> bool:
        return self.name == SERVER

    def _wiring(self) -> Wiring:
        client_id = f"flame-{self.run}-{self.name}-{self.incarnation}".replace(".", "-")  # for NATS
        presence = self._topics.of("presence", self.name)
        return Wiring(
            client_id,
            self.host,
            self.port,
            self._filters(),
            self._topics.of("echo", client_id),
            None if self._aggregates else (presence, self._last_will()),
            self.mailbox_put,
            self.access,
        )

    def _filters(self) -> list[str]:
        """Return the topics to subscribe to. Each presence is named, because some brokers send no
        retained messages for a `+`.
        """
        workers = self.slots if self._aggregates else [self.name]
        return [
            self._topics.of(kind, worker)
            for kind in self._kinds
            for worker in (["+"] if kind in ("from", "beat") else workers)
        ]

    @property
    def _kinds(self) -> tuple[topics.Kind, ...]:
        """The kinds of topics that this process subscribes to."""
        if self._aggregates:
            return "from", "presence", "beat"
        return ("to", "end", "alive") if self.hears else ("to", "end")

    def _last_will(self) -> bytes:
        will = self._frame("presence", self.name, self._envelope(self.name, "", self.nodes), [])
        if len(will) > MAX_WILL:
            raise TransportError(
                f"the last will of worker `{self.name}` lists {len(self.nodes)} clients in"
                f" {len(will)} bytes, but MQTT allows {MAX_WILL}\nhint: raise --workers"
            )
        return will

    def connect(self, timeout_s: float) -> None:
        """Connect and subscribe.

        Raises TransportError after `timeout_s`, with host, port and remedy.
        """
        self.link.connect(timeout_s)

    # --- outgoing ---

    def send(self, to: str, src: str, msg: Message) -> None:
        """Send a message from node `src` of this process to node `to`, without waiting.

        Raises TransportError if it is longer than a receiver may buffer.
        """
        self._sequence += 1
        outside = self._envelope(src, to)
        outside.tensors_in = self._find_sent(to, codec.tensors_of(msg))
        packed = envelope.pack(
            outside, [codec.pieces(_with_tensors(msg, {}) if outside.tensors_in else msg)]
        )
        nbytes = sum(map(len, packed))
        if nbytes > chunks.OPEN_BYTES // 2:
            raise TransportError(
                f"a message of {nbytes} bytes from `{src}` to `{to}` is longer than the"
                f" {chunks.OPEN_BYTES // 2} allowed"
            )
        worker = self._hosts[to] if self._aggregates else self.name
        topic = self._topics.of("to" if self._aggregates else "from", worker)
        pieces = self._split(packed, nbytes, self._sequence)
        self.link.publish(topic, (seal(piece, self.keys[worker], topic) for piece in pieces))

    def _split(self, packed: Sequence[Buffer], nbytes: int, sequence: int) -> Iterator[bytes]:
        """Yield chunks of a size that suits the link as it is when their turn comes."""
        size = min(self.limits.chunk_bytes, self.link.gauge.packet_bytes(nbytes))
        yield from chunks.split(packed, self._sender, sequence, size)

    def _find_sent(self, to: str, tensors: dict[str, Tensor]) -> int:
        """Return the number of the last message with tensors to the same process, if it had these;
        else 0.
        """
        host = self._hosts.get(to)
        if host is None or not tensors:
            return 0
        number, last = self._sent.get(host, (0, None))
        if last is tensors:
            return number
        self._sent[host] = self._sequence, tensors
        return 0

    def repeat_tensors(self) -> None:
        """Send all tensors again with the next messages, as earlier ones may have been lost."""
        self._sent.clear()

    def announce(self, presences: Sequence[Presence]) -> None:
        """Publish, retained, the clients of this worker."""
        outside = self._envelope(self.name, "", [presence.node for presence in presences])
        messages = [codec.pieces(presence) for presence in presences]
        nbytes = len(self._frame("presence", self.name, outside, messages))
        if nbytes > MAX_RETAINED:
            raise TransportError(
                f"the presence of worker `{self.name}` has {nbytes} bytes, more than"
                f" {MAX_RETAINED}\nhint: raise --workers"
            )
        self._retain("presence", self.name, outside, messages)

    def beat(self, heartbeat: Heartbeat, worker: str | None = None) -> bool:
        """Send a heartbeat once. Returns False if not connected.

        worker: the receiver, if this is the server.
        """
        kind: topics.Kind = "alive" if worker else "beat"
        frame = self._frame(
            kind, worker or self.name, self._envelope(self.name), [codec.pieces(heartbeat)]
        )
        return self.link.hint(self._topics.of(kind, worker or self.name), frame)

    def end(self, end: End) -> None:
        """Publish, retained, that the run is over."""
        for worker in self.slots:
            self._retain("end", worker, self._envelope(self.name), [codec.pieces(end)])

    def invite(self, worker: str, invitation: bytes) -> None:
        """Publish, retained, what a worker on another host needs to join. It has no envelope, as
        such a worker doesn't know the run yet. An empty one withdraws it.
        """
        topic = self._topics.of("invite", worker)
        sealed = invitation and seal(invitation, self.keys[worker], topic)
        self._publish_retained(topic, lambda: sealed)

    def shut_out(self, worker: str) -> None:
        """Replace the key of a worker by one that nobody has."""
        self.keys = {**self.keys, worker: new_key()}

    def renew(self) -> None:
        """Publish all retained messages again, as a restarted broker has lost them. They get new
        numbers, as old ones are ignored.
        """
        self.repeat_tensors()
        for topic, frame in self._retained.items():
            self._publish_retained(topic, frame)

    def clear(self, timeout_s: float = 5.0) -> bool:
        """Clear the run's retained topics.

        Returns False if the broker didn't confirm in time. Call this after the workers have exited,
        as a later last will would be retained again.
        """
        presences = {self._topics.of("presence", worker) for worker in self.slots}
        for topic in sorted(presences | self._retained.keys()):
            self.link.publish(topic, [b""], retain=True)
        self._retained.clear()
        return self.link.flush(timeout_s)

    def close(self, timeout_s: float = 5.0) -> None:
        """Disconnect without triggering the last will, and make the broker forget this process."""
        self.link.close(timeout_s)

    def _retain(
        self,
        kind: topics.Kind,
        worker: str,
        outside: Envelope,
        messages: Sequence[Sequence[Buffer]],
    ) -> None:
        self._publish_retained(
            self._topics.of(kind, worker), partial(self._frame, kind, worker, outside, messages)
        )

    def _publish_retained(self, topic: str, frame: Callable[[], bytes]) -> None:
        self._retained[topic] = frame
        self.link.publish(topic, [frame()], retain=True)

    def _envelope(self, src: str, dst: str = "", nodes: Sequence[str] = ()) -> Envelope:
        receiver = self._heard[self._hosts[dst]].life if dst in self._hosts else ""
        return Envelope(self.run, src, dst, self.incarnation, list(nodes), receiver=receiver)

    def _frame(
        self,
        kind: topics.Kind,
        worker: str,
        outside: Envelope,
        messages: Sequence[Sequence[Buffer]],
    ) -> bytes:
        """Return a single packet, whatever its length."""
        self._sequence += 1
        packed = envelope.pack(outside, messages)
        [piece] = chunks.split(packed, self._sender, self._sequence, chunks.OPEN_BYTES)
        return seal(piece, self.keys[worker], self._topics.of(kind, worker))

    # --- incoming ---

    def last_packets(self) -> Iterator[tuple[str, str, int]]:
        """Yield each worker, its incarnation, and when the last chunk of a message came from it."""
        for worker, heard in self._heard.items():
            if heard.last[0] == chunks.sender_of(self.run, worker, heard.life):
                yield worker, heard.life, heard.at_ns

    def arriving(self, worker: str) -> Arriving:
        """Return how far the message is that is arriving on a worker's topic."""
        heard = self._heard[worker]
        done, total = heard.parts.progress(heard.last[:2])
        # Only a worker knows whom half a packet is from.
        return Arriving(done + (0 if self._aggregates else self.link.gauge.partial), total)

    def open(self, mail: Raw) -> Inbound | Refused | None:
        """Decode a packet. Returns None if more chunks are needed, or if it is a duplicate or a
        cleared topic.

        Call this from the driver's loop, not from a callback. Invalid packets don't raise.
        """
        place = self._topics.parse(mail.topic)
        if place is None:
            return Refused(mail.topic, f"not a topic of run `{self.run}`")
        kind, worker = place
        if kind not in self._kinds or not mail.payload:
            return None  # another subscription, of which brokers send retained messages, or cleared
        if worker not in self.slots:
            return Refused(mail.topic, f"there is no worker `{worker}` here")
        try:
            return self._open(kind, worker, mail)
        except Unsealed as error:
            return Refused(mail.topic, str(error))
        except (ChunkError, EnvelopeError, CodecError, _Misplaced) as error:
            return Refused(mail.topic, str(error), worker)

    def _open(self, kind: topics.Kind, worker: str, mail: Raw) -> Inbound | None:
        chunk = chunks.parse(unseal(mail.payload, self.keys[worker], mail.topic))
        whole = kind in ("from", "to")
        if not whole and chunk.count != 1:
            raise _Misplaced(f"a {kind} in {chunk.count} chunks instead of one")
        heard = self._heard[worker]
        if whole:
            heard.saw(chunk, mail.at_ns)
        data = heard.parts.take(chunk, monotonic()) if whole else chunk.piece
        if data is None:
            return None
        outside, parts = envelope.unpack(data)
        messages = [codec.decode(part) for part in parts]
        self._check(kind, worker, outside, messages)
        if whole:
            if outside.receiver not in ("", self.incarnation):
                return None
            messages = [self._complete(worker, chunk.id, outside, messages[0])]
        elif kind != "end" and not heard.is_new(kind, outside, chunk.id[1], leaves=not messages):
            return None
        if kind == "presence":
            heard.life = outside.incarnation
            self._sent.pop(worker, None)
        return Inbound(
            INBOUND[kind] if messages else "gone",
            outside.src,
            outside.dst,
            outside.incarnation,
            messages,
            outside.nodes,
            mail.at_ns,
        )

    def _complete(
        self, worker: str, number: MessageId, outside: Envelope, message: Message
    ) -> Message:
        """Return a message with its tensors, which may have come with an earlier one."""
        if outside.tensors_in and not isinstance(message, Query | Cancel):
            earlier = number[0], outside.tensors_in
            return _with_tensors(message, self._find_received(worker, earlier))
        if tensors := codec.tensors_of(message):
            self._received = worker, number, tensors
        return message

    def _find_received(self, worker: str, earlier: MessageId) -> dict[str, Tensor]:
        """Return the tensors of an earlier message."""
        if self._received is None or self._received[:2] != (worker, earlier):
            raise _Misplaced(
                f"its tensors were in message {earlier[1]}, which was lost; it will be sent again"
            )
        return self._received[2]

    def _check(
        self, kind: topics.Kind, worker: str, outside: Envelope, messages: Sequence[Message]
    ) -> None:
        """Raise _Misplaced if a message isn't allowed on its topic, or contradicts its envelope."""
        if outside.run != self.run:
            raise _Misplaced(f"a message of another run, `{outside.run}`, from `{outside.src}`")
        speakers = {"from": self.slots[worker], "presence": [worker], "beat": [worker]}
        if outside.src not in speakers.get(kind, [SERVER]):
            raise _Misplaced(f"a message from `{outside.src}` on `{kind}/{worker}`")
        if kind in ("from", "to") and outside.dst not in self.nodes:
            raise _Misplaced(f"a message from `{outside.src}` to `{outside.dst}`")
        if not all(isinstance(message, ALLOWED[kind]) for message in messages):
            raise _Misplaced(
                f"{', '.join(message.kind for message in messages)} from `{outside.src}` on a topic"
                f" for {kind}"
            )
        if kind == "presence":
            self._check_presence(worker, outside, messages)
        elif len(messages) != 1:
            raise _Misplaced(f"{len(messages)} messages from `{outside.src}` in one {kind}")
        for message in messages:
            if isinstance(message, Heartbeat) and message.worker != outside.src:
                raise _Misplaced(f"a {kind} of `{message.worker}` on `{kind}/{worker}`")
            if (
                isinstance(message, Presence | Heartbeat)
                and message.incarnation != outside.incarnation
            ):
                raise _Misplaced(f"a {kind} of `{worker}` in an envelope of another incarnation")

    def _check_presence(self, worker: str, outside: Envelope, messages: Sequence[Message]) -> None:
        nodes = [message.node for message in messages if isinstance(message, Presence)]
        if nodes and nodes != outside.nodes:
            raise _Misplaced(
                f"a presence of {len(nodes)} clients, but its envelope lists {len(outside.nodes)}"
                " others"
            )
        newest = self._heard[worker].life
        if life_of(outside.incarnation) < life_of(newest):
            raise _Misplaced(f"`{outside.incarnation}` was replaced by `{newest}`")


def _with_tensors(msg: Message, tensors: dict[str, Tensor]) -> Message:
    """Return a copy of an assignment, an update or weights with other tensors."""
    assert isinstance(msg, Assign | Update | Weights)
    return replace(msg, payload=replace(msg.payload, tensors=tensors))
