"""A worker process that announces its clients and waits to be killed.

Arguments: RUN NAME HOST PORT NODES...
"""

import sys
import threading

from flame.config.condition import Limits
from flame.core.device_profile import Profile
from flame.core.messages import Presence
from flame.real.transport.mqtt import MqttTransport
from tests.waiting import COMMAND_S, EVENT_S

from .arms import key_of


def main(run: str, name: str, host: str, port: str, *nodes: str) -> None:
    """Announce the clients, then wait for at most a minute."""
    transport = MqttTransport(
        run,
        name,
        "i1",
        host,
        int(port),
        {name: nodes},
        {name: key_of(name)},
        lambda mail: None,
        Limits(),
    )
    transport.connect(EVENT_S)
    transport.announce(
        [Presence(node, "i1", Profile(node, 1_000), "init", "data", "code") for node in nodes]
    )
    threading.Event().wait(COMMAND_S)


if __name__ == "__main__":
    main(*sys.argv[1:])
