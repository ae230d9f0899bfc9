"""The interface between a role and a driver: events in, effects out.

A state machine has no clock, socket, thread, file or random generator. The same events at the same
`now` give the same effects. This is why a journal can be replayed (`flame.runtime.replay`).
"""

from collections.abc import Sequence
from typing import Protocol

from flame.core.effects import Effect
from flame.core.events import Event, TimerKey


class StateMachine(Protocol):
    """A state machine."""

    @property
    def released(self) -> Sequence[TimerKey]:
        """Keys of the inbox rows that the last step handled, in order."""
        ...

    def step(self, now: int, event: Event) -> list[Effect]:
        """Handle an event at `now` (ns since ready), and return the effects.

        Raises IllegalEvent if the event isn't possible in the current state.
        """
        ...

    def describe(self) -> str:
        """Return a one-line description of the state."""
        ...


class IllegalEvent(Exception):
    """An event that isn't possible in the current state. The driver adds step and time, and ends
    the run.
    """

    def __init__(self, machine: StateMachine, event: Event | object) -> None:
        super().__init__(f"{machine.describe()} got {event}")
