"""The availability of a device as a step function of the stamp, known before the run.

A trace is a list of times with the state that begins at each. Before the first one, the device is
AVL_TRAIN. With a period the trace repeats: `t` means `t mod period`. Training needs AVL_TRAIN; in
AVL_EVAL a device can only evaluate.

`Trace.of` normalises such a list: the first time is 0, neighbouring states differ, and a trace with
a single state has no period. So traces with the same behaviour are equal, and each query is one
bisection.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from operator import itemgetter
from typing import Literal, Self

State = Literal["AVL_TRAIN", "AVL_EVAL", "UN_AVL"]
"""Can train and evaluate, can only evaluate, or is away."""

Event = tuple[int, State]
"""A time in ns, and the state that begins there."""


@dataclass(frozen=True, slots=True)
class Trace:
    """The availability of one device. Create it with `Trace.of`. Times are stamps, 0 or later."""

    instants: tuple[int, ...]
    states: tuple[State, ...]
    period: int | None = None
    _starts: tuple[int, ...] = field(init=False, repr=False, compare=False)
    """The times at which AVL_TRAIN begins."""

    def __post_init__(self) -> None:
        """Raises ValueError if the trace isn't normalised."""
        if self.instants[:1] != (0,) or len(self.instants) != len(self.states):
            raise ValueError(
                f"a trace must begin at 0 and have a state for each time, not {self.instants} and"
                f" {self.states}"
            )
        if any(one >= other for one, other in pairwise(self.instants)) or any(
            one == other for one, other in pairwise(self.states)
        ):
            raise ValueError("the times of a trace must ascend, and each must change the state")
        if self.period is not None and (
            len(self.instants) == 1 or self.period <= self.instants[-1]
        ):
            raise ValueError(
                f"the period {self.period} of a trace must be after its last change, and there must"
                " be at least one"
            )
        starts = tuple(
            instant
            for instant, state in zip(self.instants, self.states, strict=True)
            if state == "AVL_TRAIN"
        )
        object.__setattr__(self, "_starts", starts)

    @classmethod
    def of(cls, events: Iterable[Event], period: int | None = None) -> Self:
        """Create a trace from events in any order.

        The last of several events at the same time counts. Events before 0 are moved to 0.
        """
        if period is not None and period <= 0:
            raise ValueError(f"the period of a trace must be over 0, not {period}")
        begun: dict[int, State] = {0: "AVL_TRAIN"}
        for instant, state in sorted(events, key=itemgetter(0)):
            if period is None or instant < period:
                begun[max(instant, 0)] = state
        changes = (next(alike) for _, alike in groupby(begun.items(), itemgetter(1)))
        instants, states = zip(*changes, strict=True)
        return cls(instants, states, period if len(states) > 1 else None)

    def state(self, t: int) -> State:
        """Return the state at `t`."""
        return self.states[bisect_right(self.instants, self._fold(t)[1]) - 1]

    def available(self, t: int) -> bool:
        """Whether the device can train at `t`."""
        return self.state(t) == "AVL_TRAIN"

    def stays(self, start: int, end: int) -> bool:
        """Whether the device can train from `start` to `end` without interruption."""
        change = self.next_change(start)
        return self.available(start) and (change is None or change >= end)

    def next_change(self, t: int) -> int | None:
        """Return the next time after `t` at which the state changes; None if never."""
        lap, within = self._fold(t)
        place = bisect_right(self.instants, within)
        if place < len(self.instants):
            return lap + self.instants[place]
        if self.period is None:
            return None
        return lap + self.period + (0 if self.states[0] != self.states[-1] else self.instants[1])

    def next_available(self, t: int) -> int | None:
        """Return the first time from `t` on at which the device can train; None if never."""
        if self.available(t):
            return t
        lap, within = self._fold(t)
        place = bisect_left(self._starts, within)
        if place < len(self._starts):
            return lap + self._starts[place]
        return (
            lap + self.period + self._starts[0]
            if self.period is not None and self._starts
            else None
        )

    def after_online(self, start: int, length: int) -> int | None:
        """Return when the device has been able to train for `length` in all; None if never."""
        if self.stays(start, start + length):
            return start + length
        if self.period and (per_lap := self._online_per_lap()):
            laps = max(0, length - 1) // per_lap
            start, length = start + laps * self.period, length - laps * per_lap
        for session in self._sessions(start, self._horizon(start, length)):
            if len(session) >= length:
                return session.start + length
            length -= len(session)
        return None

    def after_session(self, start: int, length: int) -> int | None:
        """Return when the device has been able to train for `length` in a row; None if never."""
        sessions = self._sessions(start, self._horizon(start, length))
        return next((each.start + length for each in sessions if len(each) >= length), None)

    def _horizon(self, start: int, length: int) -> int:
        """Return a time by which a session of this length has been seen, if there is any."""
        return (start + self.period if self.period else max(start, self.instants[-1])) + length + 1

    def _online_per_lap(self) -> int:
        stretches = pairwise((*self.instants, self.period or 0))
        return sum(
            end - begin
            for state, (begin, end) in zip(self.states, stretches, strict=True)
            if state == "AVL_TRAIN"
        )

    def _sessions(self, start: int, end: int) -> Iterator[range]:
        """Yield the stretches between two times in which the device can train."""
        while (begin := self.next_available(start)) is not None and begin < end:
            start = min(self.next_change(begin) or end, end)
            yield range(begin, start)

    def _fold(self, t: int) -> tuple[int, int]:
        """Return the start of the period that contains `t`, and the offset of `t` in it."""
        within = t if self.period is None else t % self.period
        return t - within, within


class UnfoldingTrace:
    """Answers as a repeating trace does, but reads its events only as far as it must.

    Most runs end long before a generated trace does, and most clients are asked only about now.

    events: in the order of time.
    whole: returns the trace that they make with this period, for questions beyond the first lap.
    """

    __slots__ = ("_events", "_instants", "_make", "_period", "_read_to", "_states", "_whole")

    def __init__(self, events: Iterator[Event], period: int, whole: Callable[[], Trace]) -> None:
        self._events, self._period, self._make = events, period, whole
        self._instants = [0]
        self._states: list[State] = ["AVL_TRAIN"]
        self._read_to = 0
        """No later event changes the states before this time."""
        self._whole: Trace | None = None

    def available(self, t: int) -> bool:
        if not self._knows(t):
            return self._all().available(t)
        return self._states[bisect_right(self._instants, t) - 1] == "AVL_TRAIN"

    def stays(self, start: int, end: int) -> bool:
        change = self.next_change(start)
        return self.available(start) and (change is None or change >= end)

    def next_change(self, t: int) -> int | None:
        while self._whole is None:
            place = bisect_right(self._instants, t)
            if place < len(self._instants) and self._instants[place] < self._read_to:
                return self._instants[place]
            self._read()
        return self._whole.next_change(t)

    def next_available(self, t: int) -> int | None:
        at: int | None = t
        while self._whole is None and at is not None and not self.available(at):
            at = self.next_change(at)
        return at if self._whole is None else self._whole.next_available(t)

    def after_online(self, start: int, length: int) -> int | None:
        end = start + length
        return end if self.stays(start, end) else self._all().after_online(start, length)

    def after_session(self, start: int, length: int) -> int | None:
        end = start + length
        return end if self.stays(start, end) else self._all().after_session(start, length)

    def _knows(self, t: int) -> bool:
        while self._whole is None and self._read_to <= t:
            self._read()
        return self._whole is None

    def _read(self) -> None:
        """Take the next event, as `Trace.of` does."""
        event, instants, states = next(self._events, None), self._instants, self._states
        if event is None or event[0] >= self._period:
            self._all()
            return
        self._read_to = max(event[0], 0)
        if instants[-1] == self._read_to:
            del instants[-1], states[-1]
        if not states or states[-1] != event[1]:
            instants.append(self._read_to)
            states.append(event[1])

    def _all(self) -> Trace:
        if self._whole is None:
            self._whole, self._events, self._instants, self._states = self._make(), iter(()), [], []
        return self._whole


AnyTrace = Trace | UnfoldingTrace

ALWAYS = Trace.of(())
"""A device that is always available."""
NEVER = Trace.of([(0, "UN_AVL")])
"""A device that is never available."""
