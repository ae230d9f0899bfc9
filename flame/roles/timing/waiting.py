"""The waiting of clients whose updates were accepted.

A client waits from its update's arrival until that is combined, or until the client is free or
gone. It isn't free while it keeps its row (`refill`), or while a scheduler holds it. After a
`server.call` with `waits`, it waits until it is free, although its update is used.
"""

from collections.abc import Iterable

from flame.core.spans import Span
from flame.roles.roster import Assignment, Roster
from flame.telemetry.records import Wait


class WaitingClients:
    """The clients that wait, and their waits since the last close."""

    def __init__(self, roster: Roster) -> None:
        self._roster = roster
        self._since: dict[str, tuple[Assignment, int]] = {}
        self._waits: list[tuple[Assignment, Wait]] = []

    def begin(self, row: Assignment, stamp: int) -> None:
        """Let a client wait whose update was accepted at `stamp`."""
        self._since[row.node] = row, stamp - row.queued_ns

    def end_if_free(self, node: str, stamp: int) -> None:
        if node not in self._since:
            return
        member = self._roster.members[node]
        if member.gone or (member.row is None and node not in self._roster.held_back):
            self._note(*self._since.pop(node), stamp, is_over=True)

    def close(self, combined: Iterable[int], stamp: int) -> list[tuple[Assignment, Wait]]:
        """Return the waits until `stamp`, when the updates with these ids are combined."""
        ids, waiting, self._since = set(combined), self._since, {}
        for row, since in waiting.values():
            self._note(row, since, stamp, is_over=row.id in ids)
            if row.id not in ids:
                self._since[row.node] = row, max(since, stamp)
        waits, self._waits = self._waits, []
        return waits

    def _note(self, row: Assignment, begin: int, end: int, *, is_over: bool) -> None:
        spans = self._roster.times.waiting_spans(row.node, begin, end)
        for span in spans or [Span("waiting", begin, begin)]:
            self._waits.append((row, Wait(row.id, span.phase, span.begin_ns, span.end_ns, is_over)))
