"""Bugs of amqtt that `flame.real.brokers.embedded` fixes, one test for each override.

The clients here are plain paho clients.
"""

import asyncio
import queue
import socket
import threading
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any

import pytest
from paho.mqtt.client import Client, MQTTMessage
from paho.mqtt.enums import CallbackAPIVersion

from flame.config.condition import Limits
from flame.real.brokers import embedded
from flame.real.brokers.broker import PrivateBroker, open_broker
from flame.real.transport.credentials import ANONYMOUS, Access
from tests.waiting import EVENT_S

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PrivateBroker]:
    """An embedded broker."""
    started = open_broker("embedded", tmp_path_factory.mktemp("embedded"), Limits())
    assert isinstance(started, PrivateBroker)
    started.start(EVENT_S)
    yield started
    started.stop()


class Plain:
    """A paho client with a mailbox, which doesn't reconnect."""

    def __init__(
        self,
        broker: PrivateBroker,
        name: str,
        topics: list[str],
        *,
        will: str = "",
        access: Access = ANONYMOUS,
    ) -> None:
        self.mailbox: queue.Queue[str] = queue.Queue()
        self.client = Client(
            CallbackAPIVersion.VERSION2, name, clean_session=False, reconnect_on_failure=False
        )
        self.client.on_connect = lambda client, *rest: client.subscribe(
            [(topic, 1) for topic in topics]
        )
        self.client.on_subscribe = lambda *rest: self.mailbox.put("subscribed")
        self.client.on_message = self._on_message
        access.give_to(self.client)
        if will:
            self.client.will_set(will, b"will", qos=1)
        self.client.connect(broker.host, broker.port)
        self.client.loop_start()
        self.waited = self.until("subscribed")

    def _on_message(self, client: Client, data: Any, message: MQTTMessage) -> None:
        self.mailbox.put(message.payload.decode())

    def until(self, wanted: str) -> list[str]:
        """Return the messages that arrive before `wanted`."""
        before = []
        while (got := self.mailbox.get(timeout=EVENT_S)) != wanted:
            before.append(got)
        return before

    def publish(self, topic: str, payload: str, *, retain: bool = False) -> None:
        self.client.publish(topic, payload, qos=1, retain=retain).wait_for_publish(EVENT_S)

    def cut(self) -> None:
        """Lose the connection without disconnecting properly."""
        connection = self.client.socket()
        assert connection is not None
        connection.shutdown(socket.SHUT_RDWR)


@pytest.mark.slow
def test_a_client_gets_retained_messages_only_on_its_topics(broker: PrivateBroker) -> None:
    first = Plain(broker, "only-1", ["only/a"])
    first.publish("only/a", "for a", retain=True)
    first.until("for a")
    second = Plain(broker, "only-2", ["only/b"])
    second.publish("only/b", "for b")
    assert second.waited + second.until("for b") == []


def test_a_client_can_take_over_its_session_from_a_stale_connection(
    broker: PrivateBroker,
) -> None:
    other = Plain(broker, "take-2", ["take/will"])
    Plain(broker, "take-1", ["take/a"], will="take/will")
    newer = Plain(broker, "take-1", ["take/a"], will="take/will")
    other.until("will")
    other.publish("take/a", "hello")
    newer.until("hello")


@pytest.mark.slow
def test_a_persistent_session_is_kept_for_a_client_without_a_name_and_password(
    broker: PrivateBroker,
) -> None:
    other = Plain(broker, "keep-2", ["keep/will"])
    Plain(broker, "keep-1", ["keep/a"], will="keep/will").cut()
    other.until("will")
    for number in range(embedded.MAX_KEPT + 10):
        other.publish("keep/a", str(number))
    back = Plain(broker, "keep-1", ["keep/a"])
    back.publish("keep/a", "last")
    got = back.waited + back.until("last")
    assert got[-1] == str(embedded.MAX_KEPT + 9)
    assert [int(number) for number in got] == list(range(int(got[0]), embedded.MAX_KEPT + 10))
    assert len(got) <= embedded.MAX_KEPT + 1


@pytest.mark.slow
def test_a_refused_login_changes_nothing_for_the_client_of_that_name(tmp_path: Path) -> None:
    access, answers = Access(password="of this test"), queue.Queue[str]()
    broker = open_broker("embedded", tmp_path, Limits(), 0, access)
    broker.start(EVENT_S)
    try:
        server = Plain(broker, "server", ["updates"], will="wills", access=access)
        worker = Plain(broker, "worker", ["wills"], access=access)
        for is_clean, wrong in product((True, False), (ANONYMOUS, Access(password="wrong"))):
            other = Client(
                CallbackAPIVersion.VERSION2, "server", is_clean, reconnect_on_failure=False
            )
            wrong.give_to(other)
            other.on_connect = lambda *given: answers.put(str(given[3]))
            other.connect(broker.host, broker.port)
            other.loop_start()
            assert answers.get(timeout=EVENT_S) == "Not authorized"
            worker.publish("updates", "update")
            assert server.until("update") == []
        server.cut()
        assert worker.until("will") == []
    finally:
        broker.stop()


def test_subscriptions_may_change_during_an_iteration() -> None:
    snapshots = embedded._Snapshots(a=1, b=2)
    for key in snapshots:
        snapshots[key * 2] = 3
    for key, _ in snapshots.items():
        snapshots[key * 2] = 4
    assert sorted(snapshots) == ["a", "aa", "aaaa", "b", "bb", "bbbb"]


@pytest.mark.slow
def test_clients_may_reconnect_while_others_connect(broker: PrivateBroker) -> None:
    """Otherwise amqtt's tasks fail, because a dictionary changes during an iteration.

    Its log would show that.
    """
    first = Plain(broker, "many-0", ["many/0/+"])
    for number in range(20):
        first.publish(f"many/0/{number}", "x", retain=True)
    for number in range(1, 21):
        Plain(broker, f"many-{number}", ["many/0/+"]).client.disconnect()
    threads = [
        threading.Thread(
            target=Plain, args=(broker, f"many-{number}", ["many/0/+", f"many/{number}"])
        )
        for number in range(1, 41)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(EVENT_S)
    assert "Traceback" not in broker.log.read_text()


def test_a_used_port_is_an_error(broker: PrivateBroker, tmp_path: Path) -> None:
    with pytest.raises(Exception, match="address already in use"):
        asyncio.run(asyncio.wait_for(embedded.serve(broker.port, 60), EVENT_S))


HELLO = bytes.fromhex("1010 00044d515454 04 02 000a 0004 6576696c")
PACKETS = {
    "nothing": "",
    "random bytes": "deadbeef" * 9,
    "a length of 256 MB": "30ffffff7f",
    "a wildcard as a topic": "3005 0003 612f23",
    "no UTF-8": "3004 0002 fffe",
    "QoS 3": "3606 0001 61 0001 78",
    "an empty subscription": "8202 0001",
    "an unknown kind": "f000",
    "a second hello": HELLO.hex(),
}


@pytest.mark.slow
def test_malformed_packets_do_not_disturb_others(broker: PrivateBroker) -> None:
    """Any program of this host can connect. These clients stay."""
    reader = Plain(broker, "undisturbed", ["calm/#"])
    strangers = []
    for hello in (b"", HELLO):
        for number, packet in enumerate(PACKETS.values()):
            stranger = socket.create_connection((broker.host, broker.port), EVENT_S)
            stranger.sendall(hello.replace(b"evil", b"evi%d" % number) + bytes.fromhex(packet))
            strangers.append(stranger)
            reader.publish("calm/x", f"{number}")
            assert reader.until(f"{number}") == []
    assert broker.alive()
    for stranger in strangers:
        stranger.close()
    reader.client.disconnect()
