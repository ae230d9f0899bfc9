"""Which clients the server believes to be available.

Belief depends only on the traces, the awareness policy and the stamp, not on messages. So it is the
same in both worlds, and in a replay.

  none       every client is believed available; one that is away answers when it is back
  oracular   the state of the trace at the stamp
  notified   its state `availability.notice_s` earlier; notices are modelled, and none is sent

A system model's rule is always known (`online_rule`). A client needs both it and its trace.

`advance` returns each change once, in the order (time, client). Clients that share a recorded
trace are watched together. A change of a trace costs O(log n). Among many clients, a
generated trace is made only when it may change, or when its client works.
"""

from collections.abc import Collection, Mapping, Sequence
from heapq import heapify, heappop, heappush
from operator import itemgetter
from typing import Literal

import numpy as np

from flame.core.availability_trace import AnyTrace
from flame.core.client_names import InTurn
from flame.fleet.availability import FirstStates
from flame.roles.candidates.online_rule import OnlineRule

Awareness = Literal["none", "oracular", "notified"]


class KnownAvailability:
    """The believed availability of each client.

    notice_ns: how late a change becomes known.
    first: how the traces begin, if that is known without them.
    """

    def __init__(
        self,
        awareness: Awareness,
        traces: Mapping[str, AnyTrace],
        notice_ns: int = 0,
        first: FirstStates | None = None,
    ) -> None:
        self._notice_ns, self._first = notice_ns, first
        self._unwatched = self._steady_ns = np.empty(0, np.int64)
        """The clients that `_changes` lacks so far, and the stamps when it needs them."""
        self._traces = {} if awareness == "none" else traces
        self._changes: list[tuple[int, str, bool]] = []
        """When a client's trace changes next, and whether it stands for all that share it."""
        self._nodes: Sequence[str] = ()
        self._later: Collection[str] = ()
        self._different = 0
        self.rule: OnlineRule | None = None

    def available(self, node: str, stamp: int) -> bool:
        return self.is_allowed(node) and self._by_trace(node, stamp)

    def is_allowed(self, node: str) -> bool:
        return self.rule is None or self.rule.allows(node)

    def _by_trace(self, node: str, stamp: int) -> bool:
        trace = self._traces.get(node)
        return trace is None or trace.available(self._known_at(stamp))

    def begin(self, nodes: Sequence[str], later: Collection[str] = ()) -> list[str]:
        """Add all clients but those that join `later`. Returns those that are away, in order."""
        traces, away = self._traces, list[str]()
        self._nodes, self._later = nodes, later
        self._different = len(traces.dealt) if isinstance(traces, InTurn) else len(nodes)
        if self._first is not None:
            (is_available, steady_ns), self._first = self._first, None
            self._unwatched = np.argsort(steady_ns, kind="stable")
            self._steady_ns = steady_ns[self._unwatched]
            absent = (nodes[number] for number in np.flatnonzero(~is_available).tolist())
            return [node for node in absent if node not in later]
        for first in nodes[: self._different] if traces else ():
            if (trace := traces.get(first)) is None:
                continue
            if (at := trace.next_change(0)) is not None:
                self._changes.append((at, first, True))
            if not trace.available(0):
                away += self._sharing(first)
        heapify(self._changes)
        return sorted(away)

    def join(self, node: str, stamp: int) -> bool:
        """Add a client at `stamp`. Returns whether it is believed available."""
        trace = self._traces.get(node)
        if trace is not None and (at := trace.next_change(self._known_at(stamp))) is not None:
            heappush(self._changes, (at, node, False))
        return self.available(node, stamp)

    def advance(self, stamp: int) -> list[tuple[str, bool]]:
        """Return the clients whose change is known by `stamp`, and whether each is available.

        Some of them may not have joined.
        """
        by_traces = self._advance_traces(stamp)
        if self.rule is None:
            return by_traces
        nodes = dict.fromkeys([*map(itemgetter(0), by_traces), *self._changed_by_rule()])
        self.rule.changed.clear()
        return [(node, self.available(node, stamp)) for node in nodes]

    def _changed_by_rule(self) -> list[str]:
        changed = self.rule.changed if self.rule else {}
        return [
            node for node, was_allowed in changed.items() if was_allowed != self.is_allowed(node)
        ]

    def _advance_traces(self, stamp: int) -> list[tuple[str, bool]]:
        self._watch_until(known := self._known_at(stamp))
        if not self._changes or self._changes[0][0] > known:
            return []
        changed: list[tuple[int, str, bool]] = []
        while self._changes and self._changes[0][0] <= known:
            at, first, is_shared = heappop(self._changes)
            trace = self._traces[first]
            available, nodes = (
                trace.available(known),
                self._sharing(first) if is_shared else [first],
            )
            changed += [(at, node, available) for node in nodes]
            if (then := trace.next_change(known)) is not None:
                heappush(self._changes, (then, first, is_shared))
        return [*map(itemgetter(1, 2), sorted(changed))]

    def changing(self, stamp: int) -> list[str]:
        """Return the clients that `advance` would return, without advancing."""
        due, nodes = [], list[str]()
        self._watch_until(self._known_at(stamp))
        while self._changes and self._changes[0][0] <= self._known_at(stamp):
            due.append(heappop(self._changes))
        for at, first, is_shared in due:
            heappush(self._changes, (at, first, is_shared))
            nodes += self._sharing(first) if is_shared else [first]
        return nodes if self.rule is None else [*dict.fromkeys(nodes + self._changed_by_rule())]

    def next_available(self, node: str, stamp: int) -> int | None:
        """Return when the client will next be believed available by its trace; None if never."""
        if self._by_trace(node, stamp):
            return stamp
        back = self._traces[node].next_available(self._known_at(stamp))
        return None if back is None else back + self._notice_ns

    def next_absent(self, node: str, stamp: int) -> int | None:
        """Return when the client will next be believed away by its trace; None if never."""
        if not self._by_trace(node, stamp):
            return stamp
        trace = self._traces.get(node)
        leaves = None if trace is None else trace.next_change(self._known_at(stamp))
        return None if leaves is None else leaves + self._notice_ns

    def _watch_until(self, known: int) -> None:
        """Make the traces that may have changed by then."""
        if not len(self._steady_ns) or self._steady_ns[0] > known:
            return
        count = np.searchsorted(self._steady_ns, known, "right")
        for number in self._unwatched[:count].tolist():
            node = self._nodes[number]
            if (at := self._traces[node].next_change(0)) is not None:
                heappush(self._changes, (at, node, True))
        self._unwatched, self._steady_ns = self._unwatched[count:], self._steady_ns[count:]

    def _known_at(self, stamp: int) -> int:
        """Return the time up to which the traces are known. Their first state always is."""
        return max(0, stamp - self._notice_ns)

    def _sharing(self, first: str) -> Sequence[str]:
        """Return the clients that are there from the start, and have the trace of this one."""
        nodes, step = self._nodes, self._different
        sharing = nodes[nodes.index(first) :: step] if step < len(nodes) else [first]
        return [node for node in sharing if node not in self._later] if self._later else sharing
