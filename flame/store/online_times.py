"""When clients were online, by their traces and by the recorded answers of a rule."""

from collections import defaultdict
from collections.abc import Iterator

from flame.core.availability_trace import Event, Trace
from flame.store.rundir import RunDir


def rule_traces(run: RunDir) -> dict[str, Trace]:
    """Return what a rule has said of each client that it has ever kept out."""
    events = defaultdict[str, list[Event]](list)
    records = run.telemetry.frame("presence", "_seq", "stamp_ns", "went", "came").sort("_seq")
    for _, stamp, went, came in records.iter_rows():
        for node in went:
            events[node].append((stamp, "UN_AVL"))
        for node in came:
            events[node].append((stamp, "AVL_TRAIN"))
    return {node: Trace.of(own) for node, own in events.items()}


def online(trace: Trace, by_rule: Trace | None, end: int) -> Iterator[tuple[int, int]]:
    """Yield the stretches before `end` in which both let a client train."""
    for begin, stop in _of(trace, 0, end):
        yield from [(begin, stop)] if by_rule is None else _of(by_rule, begin, stop)


def _of(trace: Trace, start: int, end: int) -> Iterator[tuple[int, int]]:
    begin = trace.next_available(start)
    while begin is not None and begin < end:
        stop = trace.next_change(begin)
        yield begin, end if stop is None else min(stop, end)
        begin = None if stop is None else trace.next_available(stop)
