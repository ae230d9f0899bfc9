"""An MQTT broker in memory, for fast tests.

It has only what the transport needs. It must pass the same tests as the real brokers
(test_transport.py), so that other tests can rely on it.

A hub keeps subscriptions, retained messages and wills. A link delivers each message to its mailbox
in the publishing thread.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field
from time import monotonic_ns

from flame.real.transport.connection_gauge import Gauge
from flame.real.transport.mqtt_link import Connected, Disconnected, Raw, TransportError, Wiring


@dataclass(slots=True)
class Hub:
    """The broker, which all links of a test share."""

    up: bool = True
    retained: dict[str, bytes] = field(default_factory=dict)
    links: "list[LoopbackLink]" = field(default_factory=list)

    def publish(self, topic: str, payload: bytes, retain: bool = False) -> None:
        """Deliver `payload` to every subscriber of `topic`."""
        if retain and payload:
            self.retained[topic] = payload
        elif retain:
            self.retained.pop(topic, None)
        for link in self.links:
            if any(matches(pattern, topic) for pattern in link.wiring.filters):
                link.deliver(topic, payload)

    def crash(self) -> None:
        """Forget everything, and disconnect all links."""
        self.up = False
        self.retained.clear()
        for link in self.links:
            link.lose("the hub is gone")

    def restart(self) -> None:
        """Reconnect all links. No messages are retained."""
        self.up = True
        for link in self.links:
            link.regain()


def matches(pattern: str, topic: str) -> bool:
    """Return whether `topic` matches the topic filter `pattern`."""
    wanted, levels = pattern.split("/"), topic.split("/")
    if wanted[-1] == "#":
        return levels[: len(wanted) - 1] == wanted[:-1]
    return len(wanted) == len(levels) and all(
        want in ("+", level) for want, level in zip(wanted, levels, strict=True)
    )


class LoopbackLink:
    """A Link on a hub."""

    def __init__(self, hub: Hub, wiring: Wiring) -> None:
        self.hub, self.wiring = hub, wiring
        self.gauge = Gauge()
        self._connected = False
        self._outbox: list[tuple[str, bytes, bool]] = []
        self._kept: list[tuple[str, bytes]] = []

    def connect(self, timeout_s: float) -> None:
        """Subscribe, and receive the retained messages."""
        if not self.hub.up:
            raise TransportError(
                f"`{self.wiring.client_id}` can't reach a broker at"
                f" {self.wiring.host}:{self.wiring.port}\nhint: start it"
            )
        self.hub.links.append(self)
        self._connected = True
        self.wiring.put(Connected(again=False))
        self._take_retained()

    def publish(self, topic: str, payloads: Iterable[bytes], retain: bool = False) -> None:
        """Publish now, or when the connection is back."""
        for payload in payloads:
            if self._connected:
                self.hub.publish(topic, payload, retain)
            else:
                self._outbox.append((topic, payload, retain))

    @property
    def is_sending(self) -> bool:
        """Return whether messages wait for the connection."""
        return bool(self._outbox)

    def hint(self, topic: str, payload: bytes) -> bool:
        """Publish now, or drop the message if there is no connection."""
        if self._connected:
            self.hub.publish(topic, payload)
        return self._connected

    def backlog(self) -> int:
        """Return 0: packets don't wait at the hub."""
        return 0

    def flush(self, timeout_s: float) -> bool:
        """Return at once: everything that was published while connected has arrived."""
        return self._connected

    def close(self, timeout_s: float) -> None:
        """Disconnect without publishing the will."""
        if self in self.hub.links:
            self.hub.links.remove(self)
        self._connected = False

    # --- what the hub does to it ---

    def deliver(self, topic: str, payload: bytes) -> None:
        """Put a message into the mailbox, or keep it until the connection is back."""
        if self._connected:
            self.wiring.put(Raw(topic, payload, monotonic_ns()))
        else:
            self._kept.append((topic, payload))

    def lose(self, why: str) -> None:
        """Lose the connection."""
        self._connected = False
        self.wiring.put(Disconnected(why))

    def die(self) -> None:
        """Simulate the end of the process: the hub publishes its will."""
        self.close(0.0)
        if self.wiring.will:
            self.hub.publish(*self.wiring.will, retain=True)

    def regain(self) -> None:
        """Restore the connection."""
        self._connected = True
        self.wiring.put(Connected(again=True))
        for topic, payload in self._kept:
            self.deliver(topic, payload)
        self._kept.clear()
        self._take_retained()
        waiting, self._outbox = self._outbox, []
        for topic, payload, retain in waiting:
            self.hub.publish(topic, payload, retain)

    def _take_retained(self) -> None:
        """Like RabbitMQ, it sends none for a `+`."""
        for topic, payload in sorted(self.hub.retained.items()):
            if any(
                matches(pattern, topic) for pattern in self.wiring.filters if "+" not in pattern
            ):
                self.deliver(topic, payload)
