"""Drives a twin: a simulation in which each event reaches the server when it did in a real run.

The server's decisions follow from the order and the times of the entries in its inbox. So the
server needn't know that it is in a twin: it gets each entry at the recorded time, and decides as it
always does. No content is taken from the real run; every update and evaluation is computed again.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from pydantic import TypeAdapter

from flame.core.computations import Combine
from flame.core.events import Event, Received, StopAsked, TimerFired, TimerKey
from flame.core.messages import SERVER, Update
from flame.roles.inbox import ANSWER, EVAL, OWN, UPDATE, Handle
from flame.runtime.simulation import LAST, Computation, Simulation
from flame.store.rundir import ORDER
from flame.telemetry.checksums import intact


@dataclass(frozen=True, slots=True)
class RecordedOrder:
    """The order in which a real run's server handled its events.

    rows: the keys of its inbox entries, in that order.
    stop: the event that ends the twin after the last entry.
    """

    rows: list[TimerKey]
    stop: StopAsked


class Twin(Simulation):
    """A simulation that handles its events in the order that a real run has recorded."""

    def __init__(self, order: RecordedOrder, *parts: Any, **options: Any) -> None:
        super().__init__(*parts, **options)
        self._places = {key[1:]: (key[0], place) for place, key in enumerate(order.rows, 1)}
        self._last_event = order.stop

    def advance(self) -> bool:
        if super().advance():
            return True
        if self._ended is not None:
            return False
        self._step(SERVER, self._last_event)
        return True

    def schedule(self, at: int, node: str, entry: Event | Computation, tie: float = 0.0) -> None:
        """Schedule an event at its recorded time, or drop it if the real run never handled it."""
        row = _row_of(node, entry)
        if row is None:
            super().schedule(at, node, entry, tie)
        elif row in self._places:
            stamp, place = self._places[row]
            if node == SERVER:
                super().schedule(stamp, node, entry, LAST + place)
            else:  # the clock of another host may run a little fast
                super().schedule(min(at, stamp), node, entry, tie)


def _row_of(node: str, entry: Event | Computation) -> Handle | None:
    """Return the entry of the server's inbox to which a scheduled event belongs, if any does."""
    match entry:
        case Computation(task=Combine()):
            return None
        case Computation(number=number) if node == SERVER:
            return (EVAL if number >= 0 else ANSWER, OWN, number)
        case Computation(number=number):
            return (UPDATE, node, number)
        case TimerFired(key=key):
            return key[1:]
        case Received(src=src, msg=Update(id=number)):
            return (UPDATE, src, number)
    return None


def order_in(run: Path) -> RecordedOrder | None:
    """Return the recorded order that a twin's folder holds; None if the run is no twin."""
    for file in intact(run, ORDER):
        return TypeAdapter(RecordedOrder).validate_json(file.read_bytes())
    return None
