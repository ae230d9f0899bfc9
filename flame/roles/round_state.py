"""What the parts of the server share, and all change."""

from typing import NamedTuple

from flame.roles.cycle import Cycle
from flame.roles.inbox import Inbox
from flame.roles.roster import Roster


class RoundState(NamedTuple):
    roster: Roster
    inbox: Inbox
    cycle: Cycle
