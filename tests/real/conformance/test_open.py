"""Invalid messages are refused, and never raise an exception.

These tests run in memory.
"""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.core.device_profile import Profile
from flame.core.messages import Presence
from flame.real.transport import chunks, envelope
from flame.real.transport.envelope import Envelope, EnvelopeError
from flame.real.transport.mqtt import Inbound, MqttTransport, Refused
from flame.real.transport.mqtt_link import Raw, TransportError
from flame.runtime import codec
from tests.real.conformance.messages import packets, update

from .arms import Loopback, connect, sealed


def transport(name: str = "aggregator", nodes: tuple[str, ...] = ("t0",)) -> MqttTransport:
    return connect(Loopback(), "run", name, {"w0": nodes}).transport


def mail(place: str, packet: bytes, speaker: str | None = None) -> Raw:
    """Return a packet as it arrives, sealed by a worker."""
    return Raw(*sealed("run", place, packet, speaker), 0)


PLACES = st.sampled_from(
    ["from/w0", "presence/w0", "beat/w0", "to/w0", "end/w0", "invite/w0", "echo/x", "x", "", "from"]
)
GOOD = packets("run", update(1))[0]


def wrapped(data: bytes) -> bytes:
    """Return a valid chunk with `data` as its content."""
    return next(chunks.split([data], b"8 bytes.", 1, 1 << 20))


@pytest.mark.slow
@given(PLACES, st.binary(max_size=120), st.sampled_from(["aggregator", "w0"]))
def test_random_bytes_are_never_accepted(place: str, data: bytes, name: str) -> None:
    end = transport(name)
    assert isinstance(end.open(Raw(f"flame/run/{place}", data, 0)), Refused | None)
    for payload in (data, wrapped(data), wrapped(struct.pack(">I", len(data)) + data)):
        assert isinstance(end.open(mail(place, payload)), Refused | None)


@pytest.mark.slow
@given(st.integers(0, len(GOOD) - 1), st.binary(max_size=4))
def test_a_damaged_message_is_refused_or_is_a_part_or_another_message(
    place: int, other: bytes
) -> None:
    bad = GOOD[:place] + other + GOOD[place + len(other) :]
    opened = transport().open(mail("from/w0", bad))
    assert isinstance(opened, Refused | Inbound | None)


def test_messages_on_foreign_topics_are_refused_or_ignored() -> None:
    end = transport("w0")
    assert end.open(Raw("flame/other/to/w0", GOOD, 0)) == Refused(
        "flame/other/to/w0", "not a topic of run `run`"
    )
    assert end.open(mail("to/w1", GOOD)) == Refused(
        "flame/run/to/w1", "there is no worker `w1` here"
    )
    assert end.open(mail("presence/w0", GOOD)) is None


def test_the_packets_of_a_worker_that_is_shut_out_are_refused() -> None:
    assert isinstance(transport().open(mail("from/w0", GOOD)), Inbound)
    end = transport()
    end.shut_out("w0")
    assert isinstance(end.open(mail("from/w0", GOOD)), Refused)


def test_a_cleared_retained_message_is_ignored() -> None:
    assert transport().open(Raw("flame/run/presence/w0", b"", 0)) is None
    assert transport("w0").open(Raw("flame/run/end/w0", b"", 0)) is None


def test_a_presence_in_several_chunks_is_refused() -> None:
    half = next(chunks.split([b"abcdef"], b"8 bytes.", 1, 3))
    opened = transport().open(mail("presence/w0", half))
    assert isinstance(opened, Refused)
    assert "a presence in 2 chunks" in opened.why


@pytest.mark.parametrize("nodes", [["t1"], [], ["t0", "t1"]])
def test_a_presence_that_disagrees_with_its_envelope_is_refused(nodes: list[str]) -> None:
    presence = Presence("t0", "i1", Profile("t0", 1), "init", "data", "code")
    data = envelope.pack(Envelope("run", "w0", "", "i1", nodes), [codec.pieces(presence)])
    opened = transport().open(mail("presence/w0", wrapped(b"".join(data))))
    assert isinstance(opened, Refused)
    assert "but its envelope lists" in opened.why


@pytest.mark.parametrize("name", ["", "a/b", "a+", "#", "\0", "x" * 201])
def test_names_that_are_invalid_in_topics_are_refused_early(name: str) -> None:
    with pytest.raises(ValueError, match="can't be part of an MQTT topic; use a name without"):
        connect(Loopback(), "run", "aggregator", {name: ()})


def test_sending_a_message_that_is_too_long_raises(monkeypatch: pytest.MonkeyPatch) -> None:
    end = transport()
    monkeypatch.setattr(chunks, "OPEN_BYTES", 100)
    with pytest.raises(
        TransportError,
        match=r"a message of \d+ bytes from `aggregator` to `t0` is longer than the 50 allowed",
    ):
        end.send("t0", "aggregator", update(1))


def test_more_clients_than_a_will_or_a_presence_can_name_are_refused() -> None:
    many = tuple(f"t{number:05}" for number in range(8_000))
    with pytest.raises(
        TransportError,
        match=r"the last will of worker `w0` lists 8000 clients(.|\n)*raise --workers",
    ):
        transport("w0", many)
    with pytest.raises(TransportError, match=r"the presence of worker `w0`(.|\n)*raise --workers"):
        transport("w0").announce(
            [Presence(node, "i1", Profile(node, 1), "i" * 64, "d" * 64, "c") for node in many]
        )


@pytest.mark.parametrize(
    ("data", "says"),
    [
        (b"", "should have 0 bytes"),
        (b"\xff\xff\xff\xff{}", "should have 4294967295 bytes"),
        (b"\0\0\0\2{}", "invalid envelope"),
        (b"\0\0\0\2[]", "invalid envelope"),
        (
            b"".join(envelope.pack(Envelope("r", "a", "b", "i"), [[b"12345"]]))[:-1],
            r"lists messages of \[5\] bytes, but 4 follow",
        ),
    ],
)
def test_an_invalid_envelope_is_described(data: bytes, says: str) -> None:
    with pytest.raises(EnvelopeError, match=says):
        envelope.unpack(data)


def test_creating_an_envelope_that_is_too_long_raises() -> None:
    with pytest.raises(EnvelopeError, match="more than the 1048576 allowed"):
        envelope.pack(Envelope("r", "a", "b", "i", ["n" * 1000] * 1100), [])
