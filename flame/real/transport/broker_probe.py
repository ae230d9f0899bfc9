"""Asks whether an MQTT broker answers, and how large its packets may be.

A visit under a client's own id makes the broker forget that client's persistent session. A broker
that gets too large a packet closes the connection or drops it, so a run would wait in vain.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from secrets import token_bytes, token_hex
from time import monotonic
from typing import Any

from paho.mqtt.client import Client, MQTTv311
from paho.mqtt.enums import CallbackAPIVersion

from flame.real.transport.credentials import ANONYMOUS, Access
from flame.real.transport.topics import Topics

SMALLEST = 1 << 10
"""Bytes below which a limit isn't looked for."""
HEADROOM = 512
"""Bytes that a packet has beside its part of a message: topic and headers, at most."""
SLOWEST = 2 << 10
"""Bytes per second of the slowest line that is waited for."""


def probe(
    host: str, port: int, timeout_s: float, client_id: str | None = None, access: Access = ANONYMOUS
) -> None:
    """Return if a broker accepts a connection. Raises OSError with the reason if not."""
    with _visit(host, port, timeout_s, client_id, access):
        pass


def largest_packet(
    host: str, port: int, timeout_s: float, wanted: int, access: Access = ANONYMOUS
) -> int:
    """Return the bytes of the largest message that comes back: `wanted`, halved as often as
    needed, or 0. Raises OSError where no broker answers.

    timeout_s: for a small message.
    """
    topic = Topics("probe", access.user).of("echo", token_hex(8))
    while wanted >= SMALLEST:
        with _visit(host, port, timeout_s, None, access) as client:
            # Another client may repeat or spoil what it sees, so each packet is unlike all others.
            greeting, small = token_bytes(16), token_bytes(16)
            large = token_bytes(16).ljust(wanted + HEADROOM, b"\0")
            try:
                client.subscribe(topic)
                client.next_answer(timeout_s)
                client.publish(topic, greeting)
                client.next_answer(timeout_s, among=[greeting])
            except OSError:
                return 0
            # Time can't tell a slow line from a dropped packet, but the order of two packets can.
            client.publish(topic, large)
            client.publish(topic, small)
            with suppress(OSError):
                *_, first = client.next_answer(timeout_s + wanted / SLOWEST, among=[large, small])
                if first.payload == large:
                    return wanted
        wanted //= 2
    return 0


class _Visitor(Client):
    """A client without a thread. It keeps the first bytes, to quote what is no broker."""

    first_bytes = b""

    def _sock_recv(self, bufsize: int) -> bytes:
        data = super()._sock_recv(bufsize)
        self.first_bytes = (self.first_bytes + data[:16])[:16]
        return data

    def next_answer(self, timeout_s: float, among: Sequence[bytes] = ()) -> tuple[Any, ...]:
        """Return the arguments of paho's next callback. Raises OSError if none comes.

        among: the messages that count as an answer.
        """
        answers: list[tuple[Any, ...]] = []

        def keep(*told: Any) -> None:
            answers.append(told)

        def keep_if_awaited(*told: Any) -> None:
            if told[-1].payload in among:
                keep(*told)

        self.on_connect, self.on_subscribe, self.on_message = keep, keep, keep_if_awaited
        until = monotonic() + timeout_s
        while not answers and self.socket() and (left := until - monotonic()) > 0:
            self.loop(left)
        if answers:
            return answers[0]
        if self.first_bytes:
            raise ConnectionError(f"it isn't an MQTT broker: it answered {self.first_bytes!r}")
        raise ConnectionError("timed out" if self.socket() else "the connection was closed")


@contextmanager
def _visit(
    host: str, port: int, timeout_s: float, client_id: str | None, access: Access
) -> Iterator[_Visitor]:
    name = client_id or f"flame-probe-{token_hex(5)}"
    client = _Visitor(
        CallbackAPIVersion.VERSION2, name, protocol=MQTTv311, reconnect_on_failure=False
    )
    client.connect_timeout = timeout_s
    access.give_to(client)
    client.connect(host, port)
    try:
        *_, reason, _ = client.next_answer(timeout_s)
        if reason.is_failure:
            raise ConnectionError(f"the broker refused the connection: {reason}")
        yield client
    finally:
        client.disconnect()
