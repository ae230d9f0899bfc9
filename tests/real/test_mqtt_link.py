"""The MQTT link keeps the order of messages, also while it reconnects, and waits for the broker."""

import os
import queue
import signal
import socket
import threading
from collections.abc import Iterator

import pytest

from flame.config.condition import Limits
from flame.real.brokers.broker import PrivateBroker, open_broker
from flame.real.transport import mqtt_link
from flame.real.transport.mqtt_link import (
    Connected,
    Delayed,
    Disconnected,
    Mail,
    MqttLink,
    Raw,
    Wiring,
)
from tests.waiting import EVENT_S

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrivateBroker]:
    """A broker that tests may stop and start."""
    started = open_broker("embedded", tmp_path_factory.mktemp("link"), Limits())
    assert isinstance(started, PrivateBroker)
    started.start(EVENT_S)
    yield started
    started.stop()


class End:
    """A link that subscribes to its own topic."""

    def __init__(self, broker: PrivateBroker, name: str) -> None:
        self.mailbox: queue.Queue[Mail] = queue.Queue()
        self.packets: list[Raw] = []
        self.topic = f"link/{name}"
        self.link = MqttLink(
            Wiring(
                name,
                broker.host,
                broker.port,
                [self.topic],
                f"{self.topic}/echo",
                None,
                self.mailbox.put,
            )
        )
        self.link.connect(EVENT_S)
        self.next(Connected)

    def next(self, kind: type[Mail]) -> Mail:
        """Return the next packet of a kind, and keep others."""
        while True:
            mail = self.mailbox.get(timeout=EVENT_S)
            if isinstance(mail, Raw):
                self.packets.append(mail)
            if isinstance(mail, kind):
                return mail

    def send(self, number: int, topic: str | None = None) -> None:
        self.link.publish(topic or self.topic, [str(number).encode()])

    def cut(self) -> None:
        """Lose the connection. The broker keeps the session."""
        connection = self.link._client.socket()
        assert connection is not None
        connection.shutdown(socket.SHUT_RDWR)

    def received(self, last: int) -> list[int]:
        """Return the numbers up to `last`, in the order of their first arrival."""
        while not self.packets or int(self.packets[-1].payload) != last:
            self.next(Raw)
        return list(dict.fromkeys(int(packet.payload) for packet in self.packets))


@pytest.mark.slow
@pytest.mark.parametrize("lose", ["sender", "receiver", "broker"])
def test_messages_stay_in_order_through_lost_connections(broker: PrivateBroker, lose: str) -> None:
    """Messages that the broker had may be lost, but none may overtake another."""
    sender, receiver = End(broker, f"from-{lose}"), End(broker, f"to-{lose}")
    stop = threading.Event()
    sent = 0

    def send_on() -> None:
        nonlocal sent
        while not stop.wait(0.006):
            sender.send(sent, receiver.topic)
            sent += 1

    thread = threading.Thread(target=send_on)
    thread.start()
    for _ in range(2):
        lost = (
            [sender]
            if lose == "sender"
            else [receiver]
            if lose == "receiver"
            else [sender, receiver]
        )
        broker.restart(EVENT_S) if lose == "broker" else lost[0].cut()
        for end in lost:
            end.next(Disconnected)
            assert end.next(Connected) == Connected(again=True)
    stop.set()
    thread.join(EVENT_S)
    sender.send(sent, receiver.topic)
    numbers = receiver.received(sent)
    assert numbers == sorted(numbers)
    assert lose == "broker" or len(numbers) > 0.8 * sent
    for end in (sender, receiver):
        end.link.close(1.0)


@pytest.mark.slow
def test_packets_are_made_when_a_slow_broker_has_room(
    broker: PrivateBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(mqtt_link, "PATIENCE_S", 0.2)
    end, made = End(broker, "slow"), 0

    def packets() -> Iterator[bytes]:
        nonlocal made
        for made in range(1, 201):
            yield str(made).encode()

    assert broker.pid is not None
    os.kill(broker.pid, signal.SIGSTOP)
    end.link.publish(end.topic, packets())
    end.send(201)
    delayed = end.next(Delayed)
    assert made == mqtt_link.INFLIGHT + 1
    os.kill(broker.pid, signal.SIGCONT)
    assert end.received(201) == list(range(1, 202))
    assert isinstance(delayed, Delayed)
    assert "`slow` has waited 0.2 s for the broker at 127.0.0.1" in delayed.why
    assert "2 messages are unsent" in delayed.why
    assert end.link.flush(EVENT_S)
    assert not end.link.is_sending
    end.link.close(1.0)


def test_a_link_with_unsent_messages_closes_in_time(broker: PrivateBroker) -> None:
    end, made = End(broker, "full"), 0

    def packets() -> Iterator[bytes]:
        nonlocal made
        while True:
            made += 1
            yield b"x"

    assert broker.pid is not None
    os.kill(broker.pid, signal.SIGSTOP)
    end.link.publish(end.topic, packets())
    end.link.publish(end.topic, packets())
    assert end.link.is_sending
    end.link.close(0.2)
    assert made <= mqtt_link.INFLIGHT + 1
    os.kill(broker.pid, signal.SIGCONT)


@pytest.mark.slow
def test_closing_without_a_broker_ends_in_time(broker: PrivateBroker) -> None:
    end = End(broker, "closing")
    broker.stop()
    end.next(Disconnected)
    end.link.close(0.5)
    assert not end.link.flush(0.01)
    assert not end.link.hint(end.topic, b"x")
    broker.start(EVENT_S)


@pytest.mark.slow
def test_beats_are_idle_only_while_nothing_is_delivered(broker: PrivateBroker) -> None:
    end = End(broker, "idle")
    end.link.backlog()
    assert end.link.flush(EVENT_S)
    assert end.link.gauge.idle_beats == 0
    end.link._client.unsubscribe(f"{end.topic}/echo")  # as if an access list forbade it
    for _ in range(3):
        end.link.backlog()
    assert end.link.gauge.idle_beats == 3
    end.send(1)
    end.next(Raw)
    assert end.link.gauge.idle_beats == 0
    end.link._stop()
