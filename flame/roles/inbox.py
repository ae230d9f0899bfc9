"""The server's inbox puts events, which arrive in any order, into one fixed order.

Everything that can change a decision is an entry of the inbox, called a *row*. Its key is (stamp,
rank, node, id): its simulated time, its kind, its client and a number. The row with the smallest
key is *released* to the server once its content has arrived; until then, all others wait. So the
sequence of released rows, and with it every decision, depends only on the condition, and not on
network delays or the speed of the machine.

With `commit_order: arrival`, a row instead gets its stamp when it arrives: max(frontier, now). No
row waits then, and the order is that of the messages.

The rules are these (docs/architecture.md#time-and-order):
  - Ids are compared as numbers, and nodes as names. The server's own rows have the node "".
  - A row ends when it is released or voided. Later arrivals for it are refused.
  - A row keeps its stamp, unless `flame.roles.timing.actual_job_costs` corrects its round's times.
  - The *frontier* is the stamp of the last released row, and never decreases.

The server makes one complete decision after each release. Only a busy server puts off its
selection, until it has seen which clients join and leave while it is busy. The row of the time
limit is one nanosecond late, so that an update at the very end still counts.
"""

from heapq import heappop, heappush
from typing import Any, Literal

from flame.core.effects import CancelTimer, Effect, SetTimer
from flame.core.events import TimerKey

ANSWER, STOP, FAULT, JOIN, EVAL, TIMER, UPDATE, DEADLINE = range(-1, 7)
"""The kinds of inbox entries, in the order in which those with equal times are handled.

Answers to loss queries come first, so that a selector that gets them without delay selects at the
same point as one that doesn't ask. Deadlines come last, so an update at the deadline still counts.
"""

RANKS = ("stop", "fault", "join", "evaluation", "timer", "update", "deadline", "answer")
"""The names of the kinds of inbox entries, for error messages. The last one is that of kind -1."""

OWN = ""
"""The client name of inbox entries that belong to the server itself."""

Handle = tuple[int, str, int]
"""The kind, client and id of an inbox entry, which identify it even if its time changes."""

Key = TimerKey
"""The time, kind, client and id by which inbox entries are sorted. A key also names a timer."""


class Inbox:
    """Holds the events that the server expects, and hands them over in the order of their times."""

    def __init__(self, order: Literal["stamp", "arrival"]) -> None:
        self.frontier = 0
        self._stamps_on_arrival = order == "arrival"
        self._heap: list[Key] = []
        self._due: dict[Handle, Key] = {}
        self._arrived: dict[Handle, Any] = {}

    def __len__(self) -> int:
        return len(self._due)

    def key(self, handle: Handle) -> Key | None:
        """Return the sort key of an entry; None if the inbox doesn't hold it."""
        return self._due.get(handle)

    def expect(self, key: Key) -> None:
        """Add an entry whose content will arrive later.

        Raises ValueError if the inbox has it already, or has released a later entry.
        """
        if (handle := key[1:]) in self._due:
            raise ValueError(f"row {handle} is already expected")
        if key[0] < self.frontier:
            raise ValueError(f"row {key} is before the frontier {self.frontier}")
        self._due[handle] = key
        if not self._stamps_on_arrival:
            heappush(self._heap, key)

    def arrive(self, handle: Handle, content: Any, now: int) -> bool:
        """Store the content of an expected entry, such as a client's update.

        Returns False if the inbox doesn't expect the entry, or if its content has already arrived.
        """
        if handle not in self._due or handle in self._arrived:
            return False
        self._arrived[handle] = content
        if self._stamps_on_arrival:
            key = self._due[handle] = (max(self.frontier, now), *handle)
            heappush(self._heap, key)
        return True

    def content(self, handle: Handle) -> Any:
        """Return the content that has arrived for an entry; None if none has."""
        return self._arrived.get(handle)

    def move(self, key: Key, stamp: int) -> None:
        """Give the earliest entry of a kind another time.

        If that time is later, the other entries of its kind are delayed as much, and so stay
        behind.
        """
        moved = [key] if stamp <= key[0] else self._keys_of(key[1])
        for old, rank, node, number in moved if stamp != key[0] else ():
            del self._due[rank, node, number]
            self.expect((old + stamp - key[0], rank, node, number))

    def void(self, handle: Handle) -> None:
        """Remove an entry without releasing it. Raises KeyError if the inbox doesn't have it."""
        del self._due[handle]
        self._arrived.pop(handle, None)

    def set_timer(self, key: Key) -> Effect:
        """Add the entry of a timer. Returns the effect that starts the timer."""
        self.expect(key)
        return SetTimer(key, key[0])

    def cancel(self, handle: Handle) -> list[Effect]:
        """Remove the entry of a timer, if there is one. Returns the effect that stops the timer."""
        if (key := self.key(handle)) is None:
            return []
        self.void(handle)
        return [CancelTimer(key)]

    def keep_only(self, rank: int) -> None:
        """Remove all entries except those of one kind."""
        for handle in [handle for handle in self._due if handle[0] != rank]:
            self.void(handle)

    def release(self) -> tuple[Key, Any] | None:
        """Remove and return the earliest entry with its content; None if that hasn't arrived."""
        key = self.first() if self._arrived else None
        if key is None or (handle := key[1:]) not in self._arrived:
            return None
        heappop(self._heap)
        del self._due[handle]
        self.frontier = max(self.frontier, key[0])
        return key, self._arrived.pop(handle)

    def first(self) -> Key | None:
        """Return the key of the earliest entry, which all others wait for."""
        while self._heap and self._due.get(self._heap[0][1:]) != self._heap[0]:
            heappop(self._heap)
        return self._heap[0] if self._heap else None

    def first_of(self, rank: int) -> Key | None:
        """Return the key of the earliest entry of one kind."""
        first = self.first()
        return first if first and first[1] == rank else min(self._keys_of(rank), default=None)

    def _keys_of(self, rank: int) -> list[Key]:
        return [key for key in self._due.values() if key[1] == rank]

    def can_advance(self) -> bool:
        """Whether the inbox expects anything besides the run's time limit."""
        return any(rank != STOP for rank, _, _ in self._due)
