"""When clients were available, according to the availability traces of the condition, and to the
recorded answers of its system model's rule.

Both runs follow the same traces. So availability differs only where one run reached a cycle at
another time. The rungs `trace_fidelity` and `known_availability` check whether the runs followed
the traces.

To limit the work, at most `WATCHED` clients and `INSTANTS` cycles are used, evenly spread.
"""

from bisect import bisect_left
from collections.abc import Mapping, Sequence

import numpy as np
import polars as pl
from numpy.typing import NDArray

from flame.core.availability_trace import Event, State, Trace
from flame.errors import ConfigError
from flame.fleet.availability import traces
from flame.store.online_times import online, rule_traces
from parity.run_pair import Pair, Run, Window
from parity.rung import Finding, not_applicable

STATES: tuple[State, ...] = ("AVL_TRAIN", "AVL_EVAL", "UN_AVL")
WATCHED = INSTANTS = 200

NO_TIME = 1 << 62
"""Stands for "never"."""

Shares = dict[State, float]


def without_absences(pair: Pair) -> Finding | None:
    """Return a skip if clients are always available in this condition."""
    return None if has_rule(pair.real) else without_traces(pair)


def without_traces(pair: Pair) -> Finding | None:
    """Return a skip if no absence interrupts a job."""
    trace = pair.condition.availability.trace
    return (
        not_applicable(f"all clients are always available (`availability.trace: {trace}`)")
        if trace == "syn_0"
        else None
    )


def has_rule(run: Run) -> bool:
    """Whether the system model says who is online. Its code isn't loaded, so the records tell."""
    return run.frame("presence", "_seq").height > 0


def by_rule(run: Run) -> pl.DataFrame:
    """Return each change that the rule made, in order: seq, node, online. Cached."""
    return switches(run, "presence", "online", off="went", on="came")


def switches(run: Run, kind: str, flag: str, *, off: str, on: str) -> pl.DataFrame:
    """Return a row for each client in the lists `off` and `on` of some records: seq, node, flag."""
    found = run.frame(kind, "_seq", off, on)
    changes = (
        found.select(seq="_seq", node=column, **{flag: pl.lit(column == on)})
        .filter(pl.col("node").list.len() > 0)
        .explode("node")
        for column in (off, on)
    )
    return pl.concat(changes).sort("seq", maintain_order=True)


def traces_of(run: Run) -> Mapping[str, Trace]:
    """Return the trace of each client. Cached.

    Raises ConfigError when the file of the traces is missing.
    """
    return traces(run.condition)


def known_traces(run: Run) -> Mapping[str, Trace] | None:
    """Return the trace of each client; None if all are always available or the file is missing."""
    if run.condition.availability.trace == "syn_0":
        return None
    try:
        return run.derived(traces_of)
    except ConfigError:
        return None


def available_at(trace: Trace, stamps: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Return whether the device can train at each stamp (ns)."""
    within = stamps if trace.period is None else stamps % trace.period
    trains = np.array([state == "AVL_TRAIN" for state in trace.states])
    return np.asarray(trains[np.searchsorted(np.array(trace.instants), within, side="right") - 1])


def next_available_at(trace: Trace, stamps: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return the earliest time from each stamp on at which the device can train, in ns.

    `NO_TIME` stands for never.
    """
    starts = [
        instant
        for instant, state in zip(trace.instants, trace.states, strict=True)
        if state == "AVL_TRAIN"
    ]
    within = stamps if trace.period is None else stamps % trace.period
    after = [trace.period + starts[0] if trace.period is not None and starts else NO_TIME]
    later = np.array(starts + after)[np.searchsorted(np.array(starts, np.int64), within)]
    return np.where(
        available_at(trace, stamps),
        stamps,
        np.where(later == NO_TIME, NO_TIME, stamps - within + later),
    )


def last_upload_start(trace: Trace, done: int, ready: int | None, up_ns: int) -> int | None:
    """Return `ready`, unless an upload begins on time and is cut: then its client's return."""
    if ready != done or (gone := trace.next_change(done)) is None or gone >= done + up_ns:
        return ready
    return trace.next_available(gone) or gone


def watched_traces(run: Run) -> dict[str, Trace]:
    """Return the traces of at most `WATCHED` clients, with the absences of a rule."""
    known, ruled = run.derived(traces_of), rule_traces(run.dir)
    end = 1 + max(run.rounds["stamp_ns"].drop_nulls(), default=0)
    return {
        node: _of_both(known[node], ruled[node], end) if node in ruled else known[node]
        for node in spread(run.condition.nodes, WATCHED)
    }


def _of_both(trace: Trace, ruled: Trace, end: int) -> Trace:
    events: list[Event] = [(0, "UN_AVL")]
    for begin, stop in online(trace, ruled, end):
        events += [(begin, "AVL_TRAIN"), (stop, "UN_AVL")]
    return Trace.of(events)


def spread[Item](items: Sequence[Item], most: int) -> list[Item]:
    """Return at most `most` of `items`, evenly spread and including the last."""
    if len(items) <= most:
        return list(items)
    return [items[(number + 1) * len(items) // most - 1] for number in range(most)]


def closes(run: Run, window: Window, most: int = INSTANTS) -> list[tuple[int, int]]:
    """Return (cycle, stamp in ns) of at most `most` cycles in `window`, evenly spread."""
    return spread(
        window.in_cycles(run.rounds).select("cycle", "stamp_ns").drop_nulls().rows(), most
    )


def composition(run: Run, window: Window) -> pl.DataFrame:
    """Return the share of clients in each state at the end of each cycle."""
    held, at = watched_traces(run).values(), closes(run, window)
    states = [[trace.state(stamp) for trace in held] for _, stamp in at]
    shares = [pl.Series(state, [row.count(state) / len(row) for row in states]) for state in STATES]
    return pl.DataFrame([pl.Series("cycle", [cycle for cycle, _ in at]), *shares])


def time_in_state(run: Run, window: Window) -> dict[str, Shares]:
    """Return each client's share of time in each state, until the last common cycle closed."""
    last = window.in_cycles(run.rounds)["stamp_ns"].max()
    end = max(1, last if isinstance(last, int) else 0)
    return {node: _shares(trace, end) for node, trace in watched_traces(run).items()}


def _shares(trace: Trace, end: int) -> Shares:
    """Return the share of [0, end) in each state. Whole laps of the trace are equal."""
    laps, rest = divmod(end, trace.period) if trace.period else (0, end)
    whole = _time_in_states(trace, trace.period or 0)
    part = _time_in_states(trace, rest)
    return {state: (laps * whole[state] + part[state]) / end for state in STATES}


def _time_in_states(trace: Trace, end: int) -> dict[State, int]:
    """Return the ns of [0, end) in each state, for an `end` within one lap."""
    spent: dict[State, int] = dict.fromkeys(STATES, 0)
    last = bisect_left(trace.instants, end)
    for place, begin in enumerate(trace.instants[:last]):
        after = trace.instants[place + 1] if place + 1 < last else end
        spent[trace.states[place]] += after - begin
    return spent
