"""Which trainers the aggregator believes to be available.

Belief depends only on the traces, the awareness policy and the stamp, not on messages. So it is the
same in both worlds, and in a replay.

  none       every trainer is believed available; one that is away answers when it is back
  oracular   the state of the trace at the stamp
  notified   the same as oracular: a trainer's report is taken to arrive at once, so none is sent

`advance` returns each change once, in the order (time, trainer). A change costs O(log n).
"""

from collections.abc import Mapping
from heapq import heappop, heappush
from typing import Literal

from flame.core.trace import Trace

Awareness = Literal["none", "oracular", "notified"]


class Belief:
    """The believed availability of each trainer."""

    def __init__(self, awareness: Awareness, traces: Mapping[str, Trace]) -> None:
        self._traces = {} if awareness == "none" else traces
        self._changes: list[tuple[int, str]] = []

    @property
    def blind(self) -> bool:
        """Whether every trainer is always believed available."""
        return not self._traces

    def available(self, node: str, stamp: int) -> bool:
        trace = self._traces.get(node)
        return trace is None or trace.available(stamp)

    def join(self, node: str, stamp: int) -> bool:
        """Add a trainer at `stamp`. Returns whether it is believed available."""
        trace = self._traces.get(node)
        if trace is not None:
            self._watch(node, trace, stamp)
        return self.available(node, stamp)

    def advance(self, stamp: int) -> list[tuple[str, bool]]:
        """Return the trainers whose trace changed up to `stamp`, and whether each is available."""
        changed: dict[str, bool] = {}
        while self._changes and self._changes[0][0] <= stamp:
            at, node = heappop(self._changes)
            trace = self._traces[node]
            changed[node] = trace.available(at)
            self._watch(node, trace, at)
        return list(changed.items())

    def next_available(self, node: str, stamp: int) -> int | None:
        """Return when the trainer will next be believed available; None if never."""
        trace = self._traces.get(node)
        return stamp if trace is None else trace.next_available(stamp)

    def _watch(self, node: str, trace: Trace, stamp: int) -> None:
        at = trace.next_change(stamp)
        if at is not None:
            heappush(self._changes, (at, node))
