"""Nobody can speak for a worker without its key, and old packets have no effect."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from flame.core.device_profile import Profile
from flame.core.messages import End, Heartbeat, Message, Payload, Presence
from flame.real.transport import chunks, envelope
from flame.real.transport.chunks import ChunkError
from flame.real.transport.envelope import Envelope
from flame.real.transport.mqtt import Inbound, MqttTransport, Refused
from flame.real.transport.mqtt_link import Raw
from flame.real.transport.packet_seals import KEY_BYTES, TAG_BYTES, new_key, read_key, write_key
from flame.runtime import codec
from tests.real.conformance.messages import assign, update
from tests.waiting import EVENT_S

from .arms import Loopback, connect, key_of, sealed

SLOTS = {"w0": ("t0",), "w1": ("t1",)}
SENDER = chunks.sender_of("run", "w0", "w0.0")
"""It is in each chunk. Anybody can compute it, so a participant may use that of another."""


def packet(src: str, dst: str, message: Message | None, life: str = "w0.0", **more: Any) -> bytes:
    """Return a message in a single packet without a seal."""
    numbered: int = more.pop("sequence", 1)
    packed = envelope.pack(
        Envelope("run", src, dst, life, **more), [codec.pieces(message)] if message else []
    )
    [piece] = chunks.split(packed, SENDER, numbered, 1 << 20)
    return piece


def presence(life: str, sequence: int = 1) -> bytes:
    """Return what `w0` announces."""
    message = Presence("t0", life, Profile("t0", 1), "init", "data", "code")
    return packet("w0", "", message, life, nodes=["t0"], sequence=sequence)


BEAT = Heartbeat("w0", "w0.0", [], 0)
FORGED = {
    "update": ("aggregator", "from/w0", packet("t0", "aggregator", update(1))),
    "presence": ("aggregator", "presence/w0", presence("w0.0")),
    "departure": ("aggregator", "presence/w0", packet("w0", "", None, nodes=["t0"])),
    "heartbeat": ("aggregator", "beat/w0", packet("w0", "", BEAT)),
    "assignment": ("w0", "to/w0", packet("aggregator", "t0", assign(1), "1")),
    "end": ("w0", "end/w0", packet("aggregator", "", End("over"), "1")),
}
"""A valid packet of each kind: its receiver, place and content."""


def open_at(name: str) -> Callable[[str, bytes], Any]:
    """Return a function that opens a packet at the server, or at a worker."""
    end: MqttTransport = connect(
        Loopback(), "run", name, SLOTS if name == "aggregator" else {name: SLOTS[name]}
    ).transport
    return lambda topic, data: end.open(Raw(topic, data, 0))


@pytest.mark.parametrize("kind", FORGED)
def test_a_message_needs_the_key_of_its_worker(kind: str) -> None:
    receiver, place, data = FORGED[kind]
    receive = open_at(receiver)
    topic, good = sealed("run", place, data)
    for forged in (
        data,
        good[:-1],
        good[1:],
        data + bytes(TAG_BYTES),
        sealed("run", place, data, "w1")[1],
    ):
        assert receive(topic, forged) == Refused(topic, "it wasn't sent by a process of this run")
    assert isinstance(receive(topic, good), Inbound)


def test_a_worker_is_never_sent_an_update() -> None:
    """Its clients couldn't do anything with it."""
    opened = open_at("w0")(*sealed("run", "to/w0", packet("aggregator", "t0", update(1), "1")))
    assert "on a topic for to" in opened.why


def test_a_packet_cannot_be_moved_to_another_topic() -> None:
    """A departure of `w0` isn't a heartbeat, and an assignment isn't an update."""
    _, departure = sealed("run", *FORGED["departure"][1:])
    assert isinstance(open_at("aggregator")("flame/run/beat/w0", departure), Refused)
    _, assignment = sealed("run", *FORGED["assignment"][1:])
    assert isinstance(open_at("aggregator")("flame/run/from/w0", assignment), Refused)


def test_a_worker_cannot_speak_for_another() -> None:
    """It has a key, but its packets name clients of another worker."""
    receive = open_at("aggregator")
    for place, data in (
        ("from/w1", packet("t0", "aggregator", update(1), "w1.0")),
        ("beat/w1", packet("w0", "", BEAT)),
        ("beat/w1", packet("w1", "", BEAT)),
        ("presence/w1", presence("w1.0")),
    ):
        refused = receive(*sealed("run", place, data))
        assert "on `" in refused.why, refused


@pytest.mark.parametrize(
    ("place", "make"),
    [
        ("beat/w0", lambda number: packet("w0", "", BEAT, sequence=number)),
        ("presence/w0", lambda number: presence("w0.0", number)),
    ],
    ids=["heartbeat", "presence"],
)
def test_signs_of_life_that_are_sent_again_are_ignored(
    place: str, make: Callable[[int], bytes]
) -> None:
    """Otherwise somebody could hide that a worker has died."""
    receive = open_at("aggregator")
    first, second = (sealed("run", place, make(number)) for number in (1, 2))
    assert isinstance(receive(*first), Inbound)
    assert isinstance(receive(*second), Inbound)
    assert receive(*first) is receive(*second) is None


def test_a_departure_counts_once_until_the_worker_is_there_again() -> None:
    """Its last will was written before everything else that it says."""
    receive = open_at("aggregator")
    will = sealed("run", *FORGED["departure"][1:])
    assert isinstance(receive(*sealed("run", "presence/w0", presence("w0.0", 2))), Inbound)
    assert receive(*will).kind == "gone"
    assert receive(*will) is None
    assert isinstance(receive(*sealed("run", "presence/w0", presence("w0.0", 3))), Inbound)
    assert receive(*will).kind == "gone"


def test_a_worker_cannot_use_up_the_numbers_or_the_memory_of_another() -> None:
    receive = open_at("aggregator")
    for number in (1, 2, 2**32 - 1):
        beat = packet("w1", "", Heartbeat("w1", "w0.0", [], 0), sequence=number)
        answer = packet("t1", "aggregator", update(9), sequence=number)
        assert isinstance(receive(*sealed("run", "beat/w1", beat)), Inbound)
        assert isinstance(receive(*sealed("run", "from/w1", answer)), Inbound)
    for number in range(chunks.OPEN_MESSAGES + 1):
        part = next(chunks.split([b"x" * 200], SENDER, 4 + number, 100))
        opened = receive(*sealed("run", "from/w1", part))
    assert isinstance(opened, Refused), "its own are dropped, the oldest first"
    assert "dropped 1 unfinished" in opened.why
    assert isinstance(receive(*sealed("run", *FORGED["heartbeat"][1:])), Inbound)
    assert isinstance(receive(*sealed("run", *FORGED["update"][1:])), Inbound)


def test_a_worker_cannot_answer_with_the_tensors_of_another() -> None:
    receive = open_at("aggregator")
    assert isinstance(receive(*sealed("run", *FORGED["update"][1:])), Inbound)
    empty = replace(update(2), payload=Payload("update"))
    copied = packet("t1", "aggregator", empty, sequence=2, tensors_in=1)
    assert "its tensors were in message 1" in receive(*sealed("run", "from/w1", copied)).why


def test_assignments_for_an_earlier_incarnation_are_ignored() -> None:
    end = connect(Loopback(), "run", "w0", {"w0": ("t0",)}, incarnation="w0.1").transport
    for life, taken in (("w0.0", False), ("w0.1", True)):
        data = packet("aggregator", "t0", assign(1), "1", receiver=life, sequence=1 + taken)
        assert isinstance(end.open(Raw(*sealed("run", "to/w0", data), 0)), Inbound) is taken


def test_the_server_names_the_incarnation_that_it_has_heard_of() -> None:
    hub = Loopback()
    server = connect(hub, "run", "aggregator", SLOTS)
    for life in ("w0.0", "w0.1"):
        worker = connect(hub, "run", "w0", {"w0": ("t0",)}, incarnation=life)
        worker.transport.announce(worker.presences())
        server.inbound("presence")
        server.transport.send("t0", "aggregator", assign(1))
        mail = worker.mailbox.get(timeout=EVENT_S)
        assert isinstance(mail, Raw)
        outside, _ = envelope.unpack(chunks.parse(mail.payload[:-TAG_BYTES]).piece)
        assert outside.receiver == life


def test_a_replaced_incarnation_cannot_come_back() -> None:
    receive = open_at("aggregator")
    new, old, again = (
        sealed("run", "presence/w0", presence(life, number))
        for life, number in (("w0.10", 1), ("w0.9", 2), ("w0.10", 3))
    )
    assert isinstance(receive(*new), Inbound)
    assert receive(*old) == Refused(old[0], "`w0.9` was replaced by `w0.10`", "w0")
    assert isinstance(receive(*again), Inbound), "it may announce itself again"


def test_a_key_as_text() -> None:
    key = new_key()
    assert len(key) == KEY_BYTES
    assert key != new_key()
    assert read_key(write_key("w1", key)) == ("w1", key)
    for wrong in ("", "w1", "w1:", "w1:00", f"w1:{'g' * 32}", f":{'0' * 32}", key_of("w1").hex()):
        with pytest.raises(ValueError, match=r"form|hexadecimal"):
            read_key(wrong)


def test_truncated_packets_are_refused() -> None:
    with pytest.raises(ChunkError):
        chunks.parse(b"")
    receive = open_at("aggregator")
    topic, good = sealed("run", *FORGED["update"][1:])
    assert all(isinstance(receive(topic, good[:size]), Refused) for size in range(1, len(good)))
