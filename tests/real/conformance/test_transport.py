"""The guarantees of the transport, tested with each broker."""

import random
import socket
import threading
from collections import defaultdict
from time import monotonic
from typing import Any

import pytest

from flame.config.condition import Limits
from flame.core.messages import End, Heartbeat, Message, Payload, Update, Weights
from flame.core.tensor import Tensor
from flame.real.transport import chunks, envelope
from flame.real.transport.envelope import Envelope
from flame.real.transport.mqtt import Inbound, MqttTransport
from flame.real.transport.mqtt_link import Connected, Disconnected, TransportError
from flame.runtime import codec
from tests.real.conformance.messages import assign, packets, update
from tests.waiting import EVENT_S

from .arms import Peer, connect, key_of, retained, sealed
from .conftest import Bench

ALONE: Any = {"w0": ("t0",)}, {"w0": key_of("w0")}
"""The only worker that a process knows, and its key."""


def weights(nbytes: int) -> Weights:
    return Weights(
        1,
        Payload(
            "full", {"theta": Tensor("uint8", (nbytes,), random.Random(nbytes).randbytes(nbytes))}
        ),
    )


def send(peer: Peer, to: str, msg: Message, src: str | None = None) -> None:
    peer.transport.send(to, src or peer.transport.nodes[0], msg)


def publish(bench: Bench, place: str, *packets: bytes) -> None:
    """Publish packets with the right seal."""
    for packet in packets:
        bench.arm.publish(*sealed(bench.run, place, packet))


# --- messages ---


def test_a_message_arrives_unchanged(bench: Bench) -> None:
    server, worker = bench.server(), bench.worker()
    worker.transport.send("aggregator", "t1", update(3))
    got = server.inbound()
    assert (got.kind, got.src, got.dst, got.incarnation) == ("message", "t1", "aggregator", "i1")
    assert codec.encode(got.message) == codec.encode(update(3))
    assert got.at_ns > 0


@pytest.mark.slow
def test_each_senders_messages_arrive_once_and_in_order(bench: Bench) -> None:
    slots = {f"w{number}": (f"t{number}",) for number in range(3)}
    server = bench.server(slots)
    workers = [bench.worker(name, nodes) for name, nodes in slots.items()]
    for number in range(40):
        for worker in workers:
            send(worker, "aggregator", weights(200_000) if number % 10 == 3 else update(number))
    got = defaultdict(list)
    for _ in range(40 * 3):
        inbound = server.inbound()
        got[inbound.src].append(
            inbound.message.id if isinstance(inbound.message, Update) else 200_000
        )
    assert got == {
        f"t{index}": [200_000 if number % 10 == 3 else number for number in range(40)]
        for index in range(3)
    }


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nbytes", "chunk"), [(300_000, 1_000), (3_000_000, 1 << 20), (0, 1), (1 << 20, 1 << 20)]
)
def test_a_long_message_is_split_and_reassembled(bench: Bench, nbytes: int, chunk: int) -> None:
    limits = Limits(chunk_bytes=chunk)
    server, worker = bench.server(limits=limits), bench.worker(limits=limits)
    msg = weights(nbytes)
    send(server, "t0", msg)
    assert worker.inbound().message == msg


def test_tensors_travel_once_to_the_clients_of_a_worker(bench: Bench) -> None:
    nodes, model = ("t0", "t1", "t2"), weights(100_000)
    server, worker = bench.server({"w0": nodes}), bench.worker(nodes=nodes)
    for node in nodes:
        send(server, node, model)
    got = [worker.inbound().message for _ in nodes]
    assert got == [model] * 3
    assert len({id(codec.tensors_of(message)["theta"]) for message in got}) == 1


def test_a_message_whose_tensors_were_lost_is_refused_and_later_complete(bench: Bench) -> None:
    server, worker = bench.server(), bench.worker()
    worker.transport.announce(worker.presences())
    server.inbound("presence")
    model = weights(8)
    send(server, "t0", model)
    worker.inbound()
    worker.transport._received = None
    send(server, "t1", model)
    assert "which was lost; it will be sent again" in worker.refused().why
    server.transport.repeat_tensors()
    send(server, "t1", model)
    assert worker.inbound().message == model


def test_a_restarted_worker_is_sent_the_tensors_again(bench: Bench) -> None:
    server, model = bench.server(), weights(8)
    for life in ("w0.0", "w0.1"):
        worker = bench.worker(incarnation=life)
        worker.transport.announce(worker.presences())
        server.inbound("presence")
        for node in worker.transport.nodes:
            send(server, node, model)
            assert worker.inbound().message == model
        worker.transport.close()


def test_a_resumed_server_sends_its_own_tensors(bench: Bench) -> None:
    worker = bench.worker()
    worker.transport.announce(worker.presences())
    for number, life in enumerate(("i1", "i2")):
        server, model = bench.server(incarnation=life), weights(8 + number)
        server.inbound("presence")
        for node in worker.transport.nodes:
            send(server, node, model)
            assert worker.inbound().message == model
        server.transport.close()


def test_duplicates_and_any_order_of_chunks_give_one_message(bench: Bench) -> None:
    server = bench.server()
    several = packets(bench.run, weights(5_000), piece=1_000) * 2
    random.Random(1).shuffle(several)
    publish(bench, "from/w0", *several, *packets(bench.run, update(1), sequence=2))
    assert server.inbound().message == weights(5_000)
    assert isinstance(server.inbound().message, Update)
    assert len([seen for seen in server.seen if isinstance(seen, Inbound)]) == 2


# --- what is refused ---


@pytest.mark.slow
@pytest.mark.parametrize("place", ["from/w0", "presence/w0", "beat/w0"])
@pytest.mark.parametrize(
    "payload", [b"x", b"\x80\x05garbage" * 30, b"{}" * 1000, chunks.MAGIC + b"\0" * 100]
)
def test_garbage_is_refused_and_later_messages_arrive(
    bench: Bench, place: str, payload: bytes
) -> None:
    """Garbage of strangers, and of a worker."""
    server, worker = bench.server(), bench.worker()
    bench.arm.publish(f"flame/{bench.run}/{place}", payload)
    assert server.refused().why == "it wasn't sent by a process of this run"
    publish(bench, place, payload)
    assert "chunk" in server.refused().why
    send(worker, "aggregator", update(1))
    assert isinstance(server.inbound().message, Update)


def test_a_message_of_another_run_is_refused(bench: Bench) -> None:
    server = bench.server()
    publish(bench, "from/w0", *packets("yesterday", update(1)))
    assert "another run, `yesterday`, from `t0`" in server.refused().why


def test_two_runs_on_one_broker_are_separate(bench: Bench) -> None:
    other = Bench(bench.arm, f"{bench.run}-b")
    ends = [(made.server(), made.worker()) for made in (bench, other)]
    for number, (server, worker) in enumerate(ends):
        worker.transport.announce(worker.presences())
        send(worker, "aggregator", update(number))
        send(server, "t0", assign(number))
    for number, (server, worker) in enumerate(ends):
        assert codec.encode(server.inbound().message) == codec.encode(update(number))
        assert worker.inbound().message == assign(number)
    for peer in other.peers:
        peer.transport.close()
    for server, worker in ends:
        assert [
            seen for seen in server.seen + worker.seen if not isinstance(seen, Connected | Inbound)
        ] == []
        assert len([seen for seen in server.seen if isinstance(seen, Inbound)]) == 2


@pytest.mark.parametrize(
    ("place", "outside", "messages", "says"),
    [
        ("from/w0", Envelope("RUN", "t0", "t9", "i9"), [update(1)], "to `t9`"),
        ("from/w0", Envelope("RUN", "t9", "aggregator", "i9"), [update(1)], "from `t9` on"),
        (
            "from/w0",
            Envelope("RUN", "t0", "aggregator", "i9"),
            [End("x")],
            "end from `t0` on a topic for from",
        ),
        ("from/w0", Envelope("RUN", "t0", "aggregator", "i9"), [], "0 messages"),
        (
            "from/w0",
            Envelope("RUN", "t0", "aggregator", "i9"),
            [update(1), update(2)],
            "2 messages",
        ),
        ("presence/w0", Envelope("RUN", "w8", "", "i9", ["t0"]), [], "a message from `w8`"),
        ("beat/w7", Envelope("RUN", "w7", "", "i9"), [], "no worker `w7`"),
        (
            "beat/w0",
            Envelope("RUN", "w0", "", "i9"),
            [Heartbeat("w0", "i8", [], 0)],
            "another incarnation",
        ),
    ],
)
def test_a_message_on_the_wrong_topic_is_refused(
    bench: Bench, place: str, outside: Envelope, messages: list[Message], says: str
) -> None:
    server = bench.server()
    outside = Envelope(bench.run, outside.src, outside.dst, outside.incarnation, outside.nodes)
    packed = envelope.pack(outside, [codec.pieces(message) for message in messages])
    publish(bench, place, *chunks.split(packed, b"8 bytes.", 1, 1 << 20))
    assert says in server.refused().why


# --- presence, heartbeats, the end ---


def test_an_server_that_starts_late_sees_earlier_workers(bench: Bench) -> None:
    slots = {f"w{number}": (f"t{number}a", f"t{number}b") for number in range(2)}
    for name, nodes in slots.items():
        worker = bench.worker(name, nodes)
        worker.transport.announce(worker.presences())
        assert worker.transport.link.flush(EVENT_S)
    server = bench.server(slots)
    got = {inbound.src: inbound for inbound in (server.inbound("presence") for _ in range(2))}
    assert {name: inbound.nodes for name, inbound in got.items()} == {
        "w0": ["t0a", "t0b"],
        "w1": ["t1a", "t1b"],
    }
    assert [message.profile.delay_ns for message in got["w0"].messages] == [1_000, 1_000]  # type: ignore[union-attr]


def test_a_worker_does_not_receive_the_presence_of_others(bench: Bench) -> None:
    first = bench.worker()
    first.transport.announce(first.presences())
    assert first.transport.link.flush(EVENT_S)
    second = bench.worker("w1", ("t9",))
    send(bench.server({"w1": ("t9",)}), "t9", assign(1))
    second.inbound()
    assert [
        seen for seen in second.seen if isinstance(seen, Inbound) and seen.kind != "message"
    ] == []


@pytest.mark.slow
def test_the_last_will_of_a_killed_worker_clears_its_presence(bench: Bench) -> None:
    server = bench.server()
    bench.arm.kill_a_worker(
        bench.run, "w0", ["t0", "t1"], lambda: server.inbound("presence") and None
    )
    gone = server.inbound("gone")
    assert (gone.src, gone.nodes, gone.incarnation, gone.messages) == ("w0", ["t0", "t1"], "i1", [])
    assert bench.server(incarnation="i2").inbound("gone").nodes == ["t0", "t1"]


def test_a_worker_that_disconnects_properly_publishes_no_will(bench: Bench) -> None:
    server = bench.server({"w0": ("t0", "t1"), "w1": ("t9",)})
    worker = bench.worker()
    worker.transport.announce(worker.presences())
    server.inbound("presence")
    worker.transport.close()
    send(bench.worker("w1", ("t9",)), "aggregator", update(1))
    server.inbound()
    assert [seen for seen in server.seen if isinstance(seen, Inbound) and seen.kind == "gone"] == []


def test_the_end_of_a_run_reaches_present_and_late_workers(bench: Bench) -> None:
    server, worker = bench.server({"w0": ("t0", "t1"), "w1": ("t2",)}), bench.worker()
    server.transport.end(End("COMPLETED"))
    assert worker.inbound("end").message == End("COMPLETED")
    assert bench.worker("w1", ("t2",)).inbound("end").message == End("COMPLETED")


def test_clear_leaves_nothing_retained(bench: Bench) -> None:
    slots = {f"w{number}": (f"t{number}",) for number in range(3)}
    server = bench.server(slots)
    for name, nodes in slots.items():
        worker = bench.worker(name, nodes)
        worker.transport.announce(worker.presences())
        server.inbound("presence")
    server.transport.end(End("COMPLETED"))
    assert server.transport.link.flush(EVENT_S)
    assert len(retained(bench.arm, bench.run)) == 2 * len(slots)
    assert server.transport.clear()
    assert retained(bench.arm, bench.run) == set()


# --- losses ---


def lost_and_found(peer: Peer) -> None:
    peer.until(lambda seen: isinstance(seen, Disconnected))
    peer.until(lambda seen: seen == Connected(again=True))


@pytest.mark.slow_except("loopback", "mosquitto")
def test_after_a_broker_crash_all_reconnect_and_renew_retained_messages(
    bench: Bench,
) -> None:
    server, worker = bench.server(), bench.worker()
    worker.transport.announce(worker.presences())
    server.inbound("presence")
    bench.arm.crash()
    worker.until(lambda seen: isinstance(seen, Disconnected))
    assert not worker.transport.beat(Heartbeat("w0", "i1", [], 0))
    for number in range(20):
        send(worker, "aggregator", assign(number))
    bench.arm.restart()
    worker.until(lambda seen: seen == Connected(again=True))
    lost_and_found(server)
    worker.transport.renew()
    assert server.inbound("presence").nodes == ["t0", "t1"]
    send(worker, "aggregator", update(99))
    assert isinstance(server.inbound().message, Update)
    assert bench.server(incarnation="i2").inbound("presence").nodes == ["t0", "t1"]


@pytest.mark.slow
def test_a_lost_connection_is_restored_and_messages_continue(bench: Bench) -> None:
    server, worker = bench.server(), bench.worker()
    bench.arm.cut(worker)
    lost_and_found(worker)
    for number in range(10):
        send(server, "t0", assign(number))
        send(worker, "aggregator", update(number))
    assert [worker.inbound().message for _ in range(10)] == [assign(number) for number in range(10)]
    assert [server.inbound().message.id for _ in range(10)] == list(range(10))  # type: ignore[union-attr]


@pytest.mark.real
def test_connecting_to_something_else_than_a_broker_fails_in_time(run: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as deaf:
        port = deaf.getsockname()[1]
        transport = MqttTransport(
            run, "w0", "i1", "127.0.0.1", port, *ALONE, lambda mail: None, Limits()
        )
        start = monotonic()
        with pytest.raises(
            TransportError,
            match=f"at 127.0.0.1:{port}: the connection was accepted, but no SUBACK came",
        ):
            transport.connect(0.5)
        assert monotonic() - start < EVENT_S


@pytest.mark.slow
@pytest.mark.real
def test_thirty_workers_at_once(bench: Bench) -> None:
    """All connect at the same moment, and each receives and sends 110 kB."""
    slots = {f"w{number}": (f"t{number}",) for number in range(30)}
    server = bench.server(slots)
    workers: list[Peer] = []

    def come(name: str) -> None:
        worker = connect(bench.arm, bench.run, name, {name: slots[name]})
        worker.transport.announce(worker.presences())
        workers.append(worker)

    threads = [threading.Thread(target=come, args=(name,)) for name in slots]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(EVENT_S)
    bench.peers += workers
    assert len(workers) == 30
    assert {server.inbound("presence").src for _ in slots} == slots.keys()
    for worker in workers:
        send(server, worker.transport.nodes[0], weights(110_000))
    for worker in workers:
        assert worker.inbound().message == weights(110_000)
        send(worker, "aggregator", weights(110_000))
    assert {server.inbound().src for _ in range(30)} == {f"t{number}" for number in range(30)}
