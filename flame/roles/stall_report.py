"""Explains why a run can't continue: the state of each client, and why it can't be selected."""

from collections.abc import Sequence

from flame.config.condition import Condition
from flame.core.time import clock_text
from flame.roles.cycle import Cycle
from flame.roles.roster import Roster
from flame.roles.shared_state import RoundState
from flame.roles.stragglers import Stragglers
from flame.roles.updates.validation import Intake

SHOWN = 20
"""Number of clients in the table; the others are only counted."""


class Watchdog:
    """Finds that a run is stuck.

    since_close: how many updates were released since a cycle last closed.
    """

    def __init__(
        self,
        condition: Condition,
        state: RoundState,
        stragglers: Stragglers,
        intake: Intake,
        *,
        is_scheduled: bool,
    ) -> None:
        self._condition, self._stragglers, self._is_scheduled = condition, stragglers, is_scheduled
        self._roster, self._inbox, self._cycle = state
        self._intake = intake
        self.since_close = 0

    def why_starved_by_rule(self, *, can_advance: bool) -> str | None:
        """Say why the system model's rule lets no client work; None if that isn't so."""
        rule = self._roster.rule
        return rule.why_starved(can_advance=can_advance) if rule else None

    def why_stuck(self, *, is_short: bool) -> str | None:
        """Say why the run can't go on; None if it can. is_short: all who are left have answered."""
        can_advance = self._inbox.can_advance()
        if why := self.why_starved_by_rule(can_advance=can_advance):
            return why
        most = self._condition.max_rejects(self._cycle.slots)
        starved, why = self.since_close >= most, self._stragglers.why_starved(most)
        if not (starved or why) and can_advance:
            return None
        if starved:
            why = why or f"no round has closed for {self.since_close} releases"
        why = why or "nothing is in flight and no client can be selected"
        if self._is_scheduled:
            why += "; `schedule` must call `server.combine`, and let go of those that it holds"
            why += ". If it needs more replies, raise `limits.max_rejects`" if starved else ""
        if is_short and self._cycle.accepted:
            why += f"; too few are left for `aggregate: {self._condition.aggregate.type}`"
        if diverged := sorted(self._intake.diverged):
            more = f" and {len(diverged) - SHOWN} more" if len(diverged) > SHOWN else ""
            why += f"; the last update of {', '.join(diverged[:SHOWN])}{more} wasn't finite, so"
            why += " check the rate and the data"
        return f"{why}\n{stuck_table(self._condition.nodes, self._roster, self._cycle)}"


def stuck_table(nodes: Sequence[str], roster: Roster, cycle: Cycle, shown: int = SHOWN) -> str:
    """Return one line per client, missing ones first."""
    nodes = sorted(nodes, key=lambda node: (_weight(roster, node), node))
    head = f"  {cycle.progress} has {len(cycle.accepted)} of {cycle.goal} updates"
    lines = [f"  {node}: {_state(roster, node)}" for node in nodes[:shown]]
    more = [f"  ... and {len(nodes) - shown} more"] if len(nodes) > shown else []
    return "\n".join([head, *lines, *more])


def _weight(roster: Roster, node: str) -> int:
    member = roster.members.get(node)
    return 0 if member is None or member.gone else 1 if member.row is not None else 2


def _state(roster: Roster, node: str) -> str:
    member = roster.members.get(node)
    if member is None:
        return "has not joined"
    if member.gone:
        return "has left the run"
    if member.never:
        return "is away for good: its availability trace ends while it is away"
    if member.row is None and node in roster.held_back:
        return "is held back by `schedule`"
    if member.row is None and not member.believed:
        return "is believed away"
    if member.row is None:
        return "is free, but was not selected"
    if member.row.id in roster.taken:
        return f"update {member.row.id} is accepted, and waits for the others"
    return f"works on job {member.row.id}, due {clock_text(member.row.due)}"
