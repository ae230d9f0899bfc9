"""The brokers that the transport tests run against, behind one interface.

Nothing here sleeps: each wait is for a condition, with a time limit.
"""

import os
import queue
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from time import monotonic
from typing import Protocol

import paho.mqtt.publish

from flame.config.condition import Limits
from flame.core.device_profile import Profile
from flame.core.messages import Presence
from flame.real.brokers.broker import PrivateBroker, find_mosquitto, open_broker
from flame.real.transport.mqtt import Inbound, MqttTransport, Refused
from flame.real.transport.mqtt_link import (
    Connected,
    Disconnected,
    Mail,
    MqttLink,
    Raw,
    Wiring,
)
from flame.real.transport.packet_seals import KEY_BYTES, seal
from tests.waiting import EVENT_S

from .loopback import Hub, LoopbackLink

Seen = Inbound | Refused | Connected | Disconnected


@dataclass(slots=True)
class Peer:
    """One process on the broker, with the messages that it has received."""

    transport: MqttTransport
    mailbox: "queue.Queue[Mail]"
    seen: list[Seen] = field(default_factory=list)

    def until(self, wanted: Callable[[Seen], bool], bound_s: float = EVENT_S) -> Seen:
        """Wait for the next message that is `wanted`, and return it.

        Earlier messages are kept in `seen`. Fails after `bound_s` seconds.
        """
        deadline = monotonic() + bound_s
        while True:
            try:
                mail = self.mailbox.get(timeout=max(0.001, deadline - monotonic()))
            except queue.Empty:
                raise AssertionError(
                    f"{self.transport.name} waited {bound_s} s; seen: {self.seen[-5:]}"
                ) from None
            opened = self.transport.open(mail) if isinstance(mail, Raw) else mail
            if opened is not None:
                self.seen.append(opened)
                if wanted(opened):
                    return opened

    def inbound(self, kind: str = "message") -> Inbound:
        """Wait for the next Inbound of `kind`."""
        found = self.until(lambda seen: isinstance(seen, Inbound) and seen.kind == kind)
        assert isinstance(found, Inbound)
        return found

    def refused(self) -> Refused:
        """Wait for the next Refused."""
        found = self.until(lambda seen: isinstance(seen, Refused))
        assert isinstance(found, Refused)
        return found

    def presences(self) -> list[Presence]:
        """Return what this process, a worker, would announce."""
        life = self.transport.incarnation
        return [
            Presence(node, life, Profile(node, 1_000), "init", "data", "code")
            for node in self.transport.nodes
        ]


class Arm(Protocol):
    """A broker under test."""

    host: str
    port: int
    link_of: Callable[[Wiring], MqttLink]

    def publish(self, topic: str, payload: bytes, retain: bool = False) -> None:
        """Publish with a client that doesn't use the code of flame."""
        ...

    def crash(self) -> None:
        """Kill the broker with SIGKILL, and wait until the clients notice."""
        ...

    def restart(self) -> None:
        """Start the broker again at the same address, and wait until the clients reconnect."""
        ...

    def cut(self, peer: Peer) -> None:
        """Break the connection of `peer`, which then reconnects by itself."""
        ...

    def kill_a_worker(
        self, run: str, name: str, nodes: Sequence[str], announced: Callable[[], None]
    ) -> None:
        """Start a worker, wait until it has announced itself, call `announced`, and kill it."""
        ...


@dataclass(slots=True)
class Loopback:
    """The broker in memory."""

    hub: Hub = field(default_factory=Hub)
    host: str = "memory"
    port: int = 1

    @property
    def link_of(self) -> Callable[[Wiring], MqttLink]:
        return lambda wiring: LoopbackLink(self.hub, wiring)

    def publish(self, topic: str, payload: bytes, retain: bool = False) -> None:
        self.hub.publish(topic, payload, retain)

    def crash(self) -> None:
        self.hub.crash()

    def restart(self) -> None:
        self.hub.restart()

    def cut(self, peer: Peer) -> None:
        link = peer.transport.link
        assert isinstance(link, LoopbackLink)
        link.lose("cut")
        link.regain()

    def kill_a_worker(
        self, run: str, name: str, nodes: Sequence[str], announced: Callable[[], None]
    ) -> None:
        worker = connect(self, run, name, {name: nodes})
        worker.transport.announce(worker.presences())
        announced()
        link = worker.transport.link
        assert isinstance(link, LoopbackLink)
        link.die()


@dataclass(slots=True)
class Mqtt:
    """A real broker in its own process."""

    broker: PrivateBroker

    link_of: Callable[[Wiring], MqttLink] = MqttLink

    @property
    def host(self) -> str:
        return self.broker.host

    @property
    def port(self) -> int:
        return self.broker.port

    def publish(self, topic: str, payload: bytes, retain: bool = False) -> None:
        paho.mqtt.publish.single(
            topic, payload, qos=1, retain=retain, hostname=self.host, port=self.port
        )

    def crash(self) -> None:
        pid = self.broker.pid
        assert pid is not None
        os.kill(pid, signal.SIGKILL)

    def restart(self) -> None:
        self.broker.restart(EVENT_S)

    def cut(self, peer: Peer) -> None:
        link = peer.transport.link
        assert isinstance(link, MqttLink)
        connection = link._client.socket()
        assert connection is not None
        connection.shutdown(socket.SHUT_RDWR)

    def kill_a_worker(
        self, run: str, name: str, nodes: Sequence[str], announced: Callable[[], None]
    ) -> None:
        command = [
            sys.executable,
            "-m",
            f"{__package__}.departing_worker",
            run,
            name,
            self.host,
            str(self.port),
            *nodes,
        ]
        process = subprocess.Popen(command, cwd=Path(__file__).parents[len(__package__.split("."))])
        announced()
        process.kill()
        process.wait(EVENT_S)


def open_arm(name: str, folder: Path) -> tuple[Arm, Callable[[], None]]:
    """Start the broker `name`. Returns it, and a function that ends it."""
    if name == "loopback":
        return Loopback(), lambda: None
    broker = open_broker(name, folder, Limits())
    assert isinstance(broker, PrivateBroker)
    broker.start(EVENT_S)
    return Mqtt(broker), broker.stop


def missing(name: str) -> str | None:
    """Return why a broker can't be tested on this machine, or None."""
    if name == "mosquitto" and not find_mosquitto():
        return "mosquitto isn't installed (apt-get install mosquitto)"
    return None


def key_of(worker: str) -> bytes:
    """Return the key of a worker in these tests."""
    return blake2b(worker.encode(), digest_size=KEY_BYTES).digest()


def sealed(run: str, place: str, packet: bytes, speaker: str | None = None) -> tuple[str, bytes]:
    """Return topic and sealed packet.

    place: such as `from/w0`. speaker: the worker whose key is used; that of the topic by default.
    """
    topic = f"flame/{run}/{place}"
    return topic, seal(packet, key_of(speaker or place.partition("/")[2]), topic)


def connect(
    arm: Arm,
    run: str,
    name: str,
    slots: Mapping[str, Sequence[str]],
    *,
    limits: Limits | None = None,
    incarnation: str = "i1",
) -> Peer:
    """Return a connected process."""
    mailbox: queue.Queue[Mail] = queue.Queue()
    transport = MqttTransport(
        run,
        name,
        incarnation,
        arm.host,
        arm.port,
        slots,
        {worker: key_of(worker) for worker in slots},
        mailbox.put,
        limits or Limits(),
        arm.link_of,
    )
    peer = Peer(transport, mailbox)
    transport.connect(EVENT_S)
    peer.until(lambda seen: isinstance(seen, Connected))
    return peer


def retained(arm: Arm, run: str) -> set[str]:
    """Return the topics of `run` with a retained message."""
    mailbox: queue.Queue[Mail] = queue.Queue()
    link = arm.link_of(
        Wiring(
            f"look-{run}", arm.host, arm.port, [f"flame/{run}/#"], f"look/{run}", None, mailbox.put
        )
    )
    link.connect(EVENT_S)
    assert link.flush(EVENT_S)
    link.close(EVENT_S)
    found = [mailbox.get_nowait() for _ in range(mailbox.qsize())]
    return {mail.topic for mail in found if isinstance(mail, Raw) and mail.payload}
