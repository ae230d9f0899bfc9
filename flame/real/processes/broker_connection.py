"""Reaches a broker outside of a run's transport: address, credentials, and a plain connection."""

from contextlib import suppress
from queue import Empty, SimpleQueue
from secrets import token_hex
from time import monotonic
from typing import NamedTuple, Self

from flame.config.world import OWN_BROKERS, World
from flame.errors import ConfigError
from flame.launch.preflight.run_flags import worlds
from flame.real.brokers.broker import BrokerError, address
from flame.real.transport.credentials import Access
from flame.real.transport.mqtt_link import Mail, MqttLink, Raw, TransportError, Wiring
from flame.real.transport.topics import Topics

LEAVE_S = 5.0


class BrokerAddress(NamedTuple):
    """Address and credentials of a broker."""

    host: str
    port: int
    access: Access


def parse_broker(broker: str, user: str | None, ca: str | None) -> BrokerAddress:
    """Return address and credentials of a broker. Raises ConfigError."""
    given = check_broker(broker, user, ca)
    return BrokerAddress(*address(broker), Access.of(given))


def check_broker(broker: str, user: str | None, ca: str | None) -> World:
    """Raises ConfigError, with messages that also suit commands without `--broker`."""
    try:
        address(broker)
    except BrokerError:
        what = (
            f"the broker `{broker}` is private to a run"
            if broker in OWN_BROKERS
            else f"unknown broker `{broker}`"
        )
        raise ConfigError(
            what, "use the HOST:PORT of a running one, such as `localhost:1883`"
        ) from None
    [given] = worlds("real", {"broker": broker, "broker_user": user, "broker_ca": ca})
    return given


class BrokerConnection(MqttLink):
    """A connection for a `with` block, which raises ConfigError unless it is there in `wait_s`."""

    def __init__(
        self, broker: BrokerAddress, topics: Topics, filters: list[str], wait_s: float
    ) -> None:
        self._mailbox, self._wait_s = SimpleQueue[Mail](), wait_s
        client, (host, port, access) = f"flame-{token_hex(8)}", broker
        echo = topics.of("echo", client)
        super().__init__(Wiring(client, host, port, filters, echo, None, self._mailbox.put, access))

    def __enter__(self) -> Self:
        try:
            self.connect(self._wait_s)
        except TransportError as error:
            raise ConfigError(*str(error).split("\nhint: ")) from None
        return self

    def __exit__(self, *error: object) -> None:
        self.close(LEAVE_S)

    def subscribe(self, topic: str) -> None:
        """Add a topic, until the connection is lost."""
        self._client.subscribe(topic, qos=1)

    def hear(self, timeout_s: float) -> Raw | None:
        """Return the next packet; None after `timeout_s`."""
        until = monotonic() + timeout_s
        with suppress(Empty):
            while (left := until - monotonic()) > 0:
                if isinstance(mail := self._mailbox.get(timeout=left), Raw):
                    return mail
        return None
