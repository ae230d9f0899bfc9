"""An MQTT connection on paho that keeps the order of messages when it reconnects.

Paho's thread owns the socket. Its callbacks put what arrives into a mailbox, subscribe, and open or
close the gate below; they do nothing else.

A second thread sends, so `publish` never waits. It makes the packets of a message when their turn
comes, and lets the broker acknowledge old ones before it makes more. So at most INFLIGHT packets
are in memory, however much waits in the outbox, where messages only refer to their tensors.

The gate: between opening a new socket and the CONNACK, paho sends new messages at once, before the
queued ones, and even before its own CONNECT. So packets are only passed to paho when the connection
is ready:

    CONNACK     paho repeats what wasn't acknowledged; subscribe again
    SUBACK      ready
    lost        not ready; paho will repeat what it has

A message may arrive twice (QoS 1); chunk ids remove duplicates.
"""

import socket
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from queue import Queue
from time import monotonic_ns
from typing import Any

from paho.mqtt.client import (
    Client,
    ConnectFlags,
    DisconnectFlags,
    MQTTMessage,
    MQTTMessageInfo,
    MQTTv311,
)
from paho.mqtt.enums import CallbackAPIVersion, MQTTErrorCode
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode

from flame.core.time import SECOND
from flame.real.transport.broker_probe import probe
from flame.real.transport.connection_gauge import Gauge, GaugedClient
from flame.real.transport.credentials import ANONYMOUS, Access

KEEPALIVE_S = 20
INFLIGHT = 32
PATIENCE_S = 10.0
"""How long to wait for an acknowledgement before this is reported."""
CONNECT_TIMEOUT_S = 5.0


class TransportError(Exception):
    """Connecting or sending failed. str() says with which broker and why, with a remedy."""


@dataclass(frozen=True, slots=True)
class Raw:
    """A received packet. at_ns: monotonic time of its arrival."""

    topic: str
    payload: bytes
    at_ns: int


@dataclass(frozen=True, slots=True)
class Connected:
    """Connected and subscribed. again: a connection was lost before, and the broker may have lost
    retained messages.
    """

    again: bool


@dataclass(frozen=True, slots=True)
class Disconnected:
    """The connection is lost and being restored."""

    why: str


@dataclass(frozen=True, slots=True)
class Delayed:
    """Sending waits for the broker."""

    why: str


Mail = Raw | Connected | Disconnected | Delayed


@dataclass(frozen=True, slots=True)
class Wiring:
    """Settings of a link.

    will: topic and payload that the broker retains if this client is lost.
    """

    client_id: str
    host: str
    port: int
    filters: Sequence[str]
    echo: str
    will: tuple[str, bytes] | None
    put: Callable[[Mail], None]
    access: Access = ANONYMOUS


class MqttLink:
    """A link on paho-mqtt: MQTT 3.1.1, persistent session, QoS 1."""

    def __init__(self, wiring: Wiring) -> None:
        self._wiring, self._filters = wiring, (*wiring.filters, wiring.echo)
        self._who, self._at = f"`{wiring.client_id}`", f"{wiring.host}:{wiring.port}"
        self._gate = threading.Condition()
        self._ready = self._was_ready = self._closing = False
        self._refused: str | None = None
        self._unreached: str | None = "timed out"
        self._outbox: Queue[tuple[str, Iterable[bytes], bool]] = Queue()
        self._unacknowledged: deque[MQTTMessageInfo] = deque()
        self._echoes_sent = 0
        self._echo_seen = threading.Condition()
        self._echoes_seen = 0
        self._awaited = (0, monotonic_ns())
        self._caught_up = 0
        self.gauge = Gauge()
        self._client = self._make_client()

    def _make_client(self) -> Client:
        client = GaugedClient(
            CallbackAPIVersion.VERSION2,
            self._wiring.client_id,
            clean_session=False,
            protocol=MQTTv311,
        )
        client.gauge = self.gauge
        client.on_publish = self._on_publish
        client.max_inflight_messages_set(INFLIGHT)
        client.reconnect_delay_set(1, 8)
        client.on_connect = self._on_connect
        client.on_connect_fail = self._on_connect_fail
        client.on_subscribe = self._on_subscribe
        client.on_disconnect = self._on_disconnect
        client.on_message = self._on_message
        client.on_socket_open = self._on_socket_open
        self._wiring.access.give_to(client)
        if self._wiring.will:
            client.will_set(*self._wiring.will, qos=1, retain=True)
        return client

    # --- connecting ---

    def connect(self, timeout_s: float) -> None:
        """Connect, and wait for CONNACK and SUBACK.

        Raises TransportError after `timeout_s`, or if refused.
        """
        self._client.connect_timeout = min(CONNECT_TIMEOUT_S, timeout_s)
        self._client.connect_async(self._wiring.host, self._wiring.port, KEEPALIVE_S)
        self._client.loop_start()  # it tries until a broker is there
        threading.Thread(target=self._send, name="send", daemon=True).start()
        with self._gate:
            self._gate.wait_for(lambda: self._ready or self._refused, timeout_s)
        if not self._ready:
            self._stop()
            if self._unreached is not None:
                raise TransportError(
                    f"{self._who} can't reach a broker at {self._at} within {timeout_s:g} s:"
                    f" {self._unreached}\nhint: start the broker, or correct its HOST:PORT"
                )
            why = (
                self._refused
                or f"the connection was accepted, but no SUBACK came within {timeout_s:g} s"
            )
            hint = (
                "check user name and password" if self._refused else "is that an MQTT 3.1.1 broker?"
            )
            raise TransportError(
                f"{self._who} can't use the broker at {self._at}: {why}\nhint: {hint}"
            )

    # --- sending ---

    def publish(self, topic: str, payloads: Iterable[bytes], retain: bool = False) -> None:
        """Send payloads in order, at least once each, without waiting. They are read later."""
        self._outbox.put((topic, payloads, retain))

    @property
    def is_sending(self) -> bool:
        """Whether messages wait in the outbox, or one is being sent."""
        return self._outbox.unfinished_tasks > 0

    def _send(self) -> None:
        """Send what is in the outbox, until the link is closed."""
        while not self._closing:
            topic, payloads, retain = self._outbox.get()
            for payload in payloads:
                self._await_room()
                with self._gate:
                    self._gate.wait_for(lambda: self._ready or self._closing)
                    if self._closing:
                        return
                    at = monotonic_ns()
                    info = self._client.publish(topic, payload, qos=1, retain=retain)
                    self.gauge.sent(info.mid, len(payload), at)
                self._unacknowledged.append(info)
            self._outbox.task_done()

    def _await_room(self) -> None:
        """Wait until the broker has acknowledged all but INFLIGHT - 1 packets."""
        while len(self._unacknowledged) >= INFLIGHT and not self._closing:
            packet = self._unacknowledged[0]
            with suppress(RuntimeError):  # paho got the packet while disconnected, and can't tell
                packet.wait_for_publish(PATIENCE_S)
                if not packet.is_published():
                    self._report_delay()
                    continue
            self._unacknowledged.popleft()

    def _report_delay(self) -> None:
        if self._ready:
            self._wiring.put(
                Delayed(
                    f"{self._who} has waited {PATIENCE_S:g} s for the broker at {self._at} to"
                    f" acknowledge a packet; {self._outbox.unfinished_tasks} messages are unsent"
                )
            )

    def hint(self, topic: str, payload: bytes) -> bool:
        """Send with QoS 0 if connected. Returns whether it was sent."""
        with self._gate:
            return (
                self._ready
                and self._client.publish(topic, payload, qos=0).rc == MQTTErrorCode.MQTT_ERR_SUCCESS
            )

    def backlog(self) -> int:
        """Return the most ns that a packet for this client may have waited at the broker.

        That is the age of the last echo that is back. Call it at each beat: it sends the next.
        """
        self.gauge.idle_beats += 1
        (number, sent), now = self._awaited, monotonic_ns()
        if self._echoes_seen >= number:
            self._caught_up, self._awaited = sent, (self._echo(), now)
        elif now - sent > PATIENCE_S * SECOND:
            self._echo()  # it may be lost, and a later one proves as much
        return now - self._caught_up

    def _echo(self) -> int:
        self._echoes_sent += 1
        self.publish(self._wiring.echo, [str(self._echoes_sent).encode()])
        return self._echoes_sent

    def flush(self, timeout_s: float) -> bool:
        """Send a message to this client and wait for it: a broker handles the messages of a client
        in order.
        """
        number = self._echo()
        with self._echo_seen:
            return self._echo_seen.wait_for(lambda: self._echoes_seen >= number, timeout_s)

    def close(self, timeout_s: float) -> None:
        """Disconnect without the last will, and make the broker forget the session. Ignores errors
        if the broker is gone.
        """
        if self._ready:
            self.flush(timeout_s)
        self._stop()
        with suppress(OSError):
            probe(
                self._wiring.host,
                self._wiring.port,
                timeout_s,
                self._wiring.client_id,
                self._wiring.access,
            )

    def _stop(self) -> None:
        with self._gate:
            self._closing = True
            self._gate.notify_all()
        self._outbox.put(("", (), False))
        self._client.disconnect()
        self._client.loop_stop()

    # --- callbacks, run by paho's thread ---

    def _on_connect(
        self,
        client: Client,
        data: Any,
        flags: ConnectFlags,
        reason: ReasonCode,
        properties: Properties | None,
    ) -> None:
        if reason.is_failure:
            self._refuse(f"the connection was refused: {reason}")
        else:
            topics = [(topic, 1) for topic in self._filters]
            self.gauge.sent(client.subscribe(topics)[1] or 0, 0, monotonic_ns())

    def _on_publish(self, client: Client, data: Any, mid: int, *reasons: Any) -> None:
        self.gauge.acknowledged(mid, monotonic_ns())

    def _on_subscribe(
        self,
        client: Client,
        data: Any,
        mid: int,
        reasons: list[ReasonCode],
        properties: Properties | None,
    ) -> None:
        self.gauge.acknowledged(mid, monotonic_ns())
        answers = zip(self._filters, reasons, strict=False)
        refused = [topic for topic, code in answers if code.is_failure]
        if refused:
            self._refuse(f"it refused the subscription to {', '.join(refused)}")
            return
        self._wiring.put(Connected(again=self._was_ready))
        with self._gate:
            self._ready = self._was_ready = True
            self._gate.notify_all()

    def _refuse(self, why: str) -> None:
        with self._gate:
            self._refused = why
            self._gate.notify_all()

    def _on_disconnect(
        self,
        client: Client,
        data: Any,
        flags: DisconnectFlags,
        reason: ReasonCode,
        properties: Properties | None,
    ) -> None:
        with self._gate:
            was_ready, self._ready = self._ready, False
        if was_ready and not self._closing:
            self._wiring.put(Disconnected(str(reason)))

    def _on_message(self, client: Client, data: Any, message: MQTTMessage) -> None:
        self.gauge.idle_beats = 0
        if message.topic == self._wiring.echo:
            self._on_echo(bytes(message.payload))
        else:
            self._wiring.put(Raw(message.topic, bytes(message.payload), monotonic_ns()))

    def _on_echo(self, payload: bytes) -> None:
        with self._echo_seen, suppress(ValueError):
            self._echoes_seen = max(self._echoes_seen, int(payload))
            self._echo_seen.notify_all()

    def _on_connect_fail(self, *_: Any) -> None:
        self._unreached = str(sys.exception())  # paho calls this while it handles the error

    def _on_socket_open(self, client: Client, data: Any, connection: Any) -> None:
        """Disable Nagle's algorithm, which would delay a message until the previous one is
        acknowledged.
        """
        self._unreached = None
        with suppress(OSError, AttributeError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
