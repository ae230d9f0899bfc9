"""The phases of a job, as spans of stamps. The server records them, and all costs follow from them.

    sent | receiving | computing | paused | computing | sending | arrived | waiting | free

A client is `paused` while it is offline and doesn't compute, or while a planned fault holds it up.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Literal, get_args

from flame.core.availability_trace import AnyTrace
from flame.core.time import in_seconds

JobPhase = Literal["receiving", "computing", "paused", "sending", "waiting"]
JOB_PHASES: tuple[JobPhase, ...] = get_args(JobPhase)
POWERED: tuple[JobPhase, ...] = ("receiving", "computing", "sending", "waiting")
"""The phases that take power, in the order in which records have their watts."""


@dataclass
class Span:
    """A stretch of time that a client spends in one phase of a job."""

    phase: JobPhase
    begin_ns: int
    end_ns: int


def while_online(trace: AnyTrace | None, phase: JobPhase, stamps: range) -> Iterator[Span]:
    """Yield the parts of a phase in which a client is online. Without a trace it always is."""
    if trace is None:
        yield Span(phase, stamps.start, stamps.stop)
        return
    end = stamps.start
    while (begin := trace.next_available(end)) is not None and begin < stamps.stop:
        end = min(trace.next_change(begin) or stamps.stop, stamps.stop)
        yield Span(phase, begin, end)


def with_pauses(spans: Iterable[Span], begin: int, end: int) -> list[Span]:
    """Return the spans that take any time, and pauses for the rest from `begin` to `end`."""
    found = []
    for span in spans:
        if span.begin_ns >= span.end_ns:
            continue
        if begin < span.begin_ns:
            found.append(Span("paused", begin, span.begin_ns))
        found.append(span)
        begin = span.end_ns
    if begin < end:
        found.append(Span("paused", begin, end))
    return found


def cut_at(spans: Iterable[Span], stamp: int) -> list[Span]:
    """Return what lies before a stamp."""
    return [
        span if span.end_ns <= stamp else Span(span.phase, span.begin_ns, stamp)
        for span in spans
        if span.begin_ns < stamp
    ]


def ns_by_phase(spans: Iterable[Span]) -> dict[JobPhase, int]:
    lengths = dict.fromkeys(JOB_PHASES, 0)
    for span in spans:
        lengths[span.phase] += span.end_ns - span.begin_ns
    return lengths


def joules_in(spans: Iterable[Span], watts: Sequence[float]) -> float:
    ns = ns_by_phase(spans)
    return sum(each * in_seconds(ns[phase]) for each, phase in zip(watts, POWERED, strict=True))
