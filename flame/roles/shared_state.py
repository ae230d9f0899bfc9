"""What the parts of the server share, and all change: the round, and the effects of the step."""

from typing import Any, NamedTuple

from flame.core.effects import Effect, Emit
from flame.roles.cycle import Cycle
from flame.roles.inbox import Inbox
from flame.roles.roster import Roster


class RoundState(NamedTuple):
    roster: Roster
    inbox: Inbox
    cycle: Cycle


# ---- The effects of the server's current step, in the order in which its parts ask for them.


class Outbox(list[Effect]):
    """The one list to which all parts of the server add."""

    def emit(self, record: Any) -> None:
        self.append(Emit(record))

    def take(self) -> list[Effect]:
        """Return the effects, and keep none."""
        effects = self.copy()
        self.clear()
        return effects
