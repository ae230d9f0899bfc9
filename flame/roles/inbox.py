"""The inbox: puts arrivals, which come in any order, into one fixed order.

Everything that can change a decision is a row with a key (stamp, rank, node, id). The row with the
smallest key is released once its content has arrived; until then, all others wait. So in stamp
order the sequence of released rows, and with it every decision, depends only on the condition, not
on network delays or the speed of the machine.

In arrival order (fidelity tier) a row gets its stamp on arrival: max(frontier, now). Nothing waits,
and the order is that in which messages arrived.

Rules (docs/architecture.md#time-and-order):
  - ids are compared as numbers, nodes as names; rows of the server itself have the node "";
  - a row ends when it is released or voided; later arrivals for it are refused;
  - a row keeps its stamp, unless its round is settled (`flame.roles.timing.actual_job_costs`);
  - the frontier is the stamp of the last released row, and never decreases.

Each release is followed by one complete decision. Only a busy server puts off its selection, until
the joins and leaves before its end are released. The row of the time limit stands one nanosecond
late, so that an update at the very end still counts.
"""

from heapq import heappop, heappush
from typing import Any, Literal

from flame.core.events import TimerKey

ANSWER, STOP, FAULT, JOIN, EVAL, TIMER, UPDATE, DEADLINE = range(-1, 7)
"""Ranks: the order among rows of one stamp. Answers come first, so that a selector that gets them
without delay selects at the same point as one that doesn't ask. Deadlines come last, so that an
update at the very deadline still counts.
"""

RANKS = ("stop", "fault", "join", "evaluation", "timer", "update", "deadline", "answer")
"""Names of the ranks, for messages. The last one belongs to rank -1."""

OWN = ""
"""The node of the server's own rows."""

Handle = tuple[int, str, int]
"""(rank, node, id): identifies a row, whatever its stamp."""

Key = TimerKey
"""(stamp, rank, node, id): orders the rows, and identifies a timer."""


class Inbox:
    """The rows that one server waits for."""

    def __init__(self, order: Literal["stamp", "arrival"]) -> None:
        self.frontier = 0
        self._stamps_on_arrival = order == "arrival"
        self._heap: list[Key] = []
        self._due: dict[Handle, Key] = {}
        self._arrived: dict[Handle, Any] = {}

    def __len__(self) -> int:
        return len(self._due)

    def key(self, handle: Handle) -> Key | None:
        """Return the key of an open row; None if there is none."""
        return self._due.get(handle)

    def expect(self, key: Key) -> None:
        """Add a row. Raises ValueError if it is there already, or if its stamp is before the
        frontier.
        """
        if (handle := key[1:]) in self._due:
            raise ValueError(f"row {handle} is already expected")
        if key[0] < self.frontier:
            raise ValueError(f"row {key} is before the frontier {self.frontier}")
        self._due[handle] = key
        if not self._stamps_on_arrival:
            heappush(self._heap, key)

    def arrive(self, handle: Handle, content: Any, now: int) -> bool:
        """Store the content of a row.

        Returns False if there is no such row (any more), or if its content has already arrived.
        """
        if handle not in self._due or handle in self._arrived:
            return False
        self._arrived[handle] = content
        if self._stamps_on_arrival:
            key = self._due[handle] = (max(self.frontier, now), *handle)
            heappush(self._heap, key)
        return True

    def content(self, handle: Handle) -> Any:
        """Return what has arrived for a row; None if nothing has."""
        return self._arrived.get(handle)

    def move(self, key: Key, stamp: int) -> None:
        """Give the first row of a rank another stamp. The others of that rank stay behind it."""
        moved = [key] if stamp <= key[0] else self._keys_of(key[1])
        for old, rank, node, number in moved if stamp != key[0] else ():
            del self._due[rank, node, number]
            self.expect((old + stamp - key[0], rank, node, number))

    def void(self, handle: Handle) -> None:
        """Remove a row. Raises KeyError if there is none."""
        del self._due[handle]
        self._arrived.pop(handle, None)

    def keep_only(self, rank: int) -> None:
        """Void all rows of other ranks."""
        for handle in [handle for handle in self._due if handle[0] != rank]:
            self.void(handle)

    def release(self) -> tuple[Key, Any] | None:
        """Remove and return the first row and its content; None if it hasn't arrived."""
        key = self.first() if self._arrived else None
        if key is None or (handle := key[1:]) not in self._arrived:
            return None
        heappop(self._heap)
        del self._due[handle]
        self.frontier = max(self.frontier, key[0])
        return key, self._arrived.pop(handle)

    def first(self) -> Key | None:
        """Return the key of the first row, which all others wait for."""
        while self._heap and self._due.get(self._heap[0][1:]) != self._heap[0]:
            heappop(self._heap)
        return self._heap[0] if self._heap else None

    def first_of(self, rank: int) -> Key | None:
        """Return the key of the first row of a rank."""
        first = self.first()
        return first if first and first[1] == rank else min(self._keys_of(rank), default=None)

    def _keys_of(self, rank: int) -> list[Key]:
        return [key for key in self._due.values() if key[1] == rank]

    def can_advance(self) -> bool:
        """Whether any row is left besides the time limit."""
        return any(rank != STOP for rank, _, _ in self._due)
