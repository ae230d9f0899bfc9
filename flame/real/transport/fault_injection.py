"""Loses, doubles and delays the messages of a real run on purpose, as a plan of faults says.

Every assignment and every update passes the server's process, so it happens there, between the
session layer and the transport. That works with every broker, and with workers on other hosts.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Protocol

from flame.config.fleet.faults import Direction, FaultModel
from flame.core.messages import Assign, Message, Update
from flame.core.time import in_seconds
from flame.telemetry.records import Fault


class Loop(Protocol):
    """The main loop of a process, such as `flame.real.driver.Driver`."""

    @property
    def now(self) -> int: ...

    def after(self, delay: int, call: Callable[[], None]) -> None: ...

    def note(self, record: Fault) -> None: ...


class FaultyNetwork:
    """model: None for a network without faults."""

    def __init__(self, model: FaultModel | None = None) -> None:
        self._model = model
        self._attempts: dict[tuple[Direction, str], tuple[int, int]] = {}

    def carry(
        self, loop: Loop, node: str, msg: Message, deliver: Callable[[Message], None]
    ) -> None:
        """Deliver a message to or from a client: now, later, twice or never."""
        if self._model is None or not isinstance(msg, Assign | Update):
            deliver(msg)
            return
        direction: Direction = "down" if isinstance(msg, Assign) else "up"
        last, attempt = self._attempts.get((direction, node), (0, 0))
        attempt = attempt + 1 if last == msg.id else 0
        self._attempts[direction, node] = msg.id, attempt
        copies, late = self._model.fate(direction, msg.id, attempt)
        now = loop.now
        late += self._model.reachable(node, now) - now
        if copies != 1 or late:
            what = ("lost", f"{in_seconds(late):.3f} s late", "doubled")[copies]
            loop.note(Fault("planned", node, f"{msg.kind} {msg.id} is {what}"))
        if isinstance(msg, Assign):  # so that the client waits only for the time that is left
            msg = replace(msg, sent_now=msg.sent_now + late)
        for _ in range(copies):
            loop.after(late, partial(deliver, msg))
