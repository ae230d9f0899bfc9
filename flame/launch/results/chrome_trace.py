"""Converts runs to the Trace Event Format, for Perfetto and chrome://tracing.

Each run is a process. All runs share one time axis, the stamps. A process has:

- a row per client with the phases of its jobs (`SLICES`), where `withheld` is a pause; overlapping
  jobs get an extra row;
- rows of the server: `cycles`, `dispatches`, `commits`, or with FedAvg and its relatives `rounds`,
  `dispatches`, `models`; what takes no logical time is drawn a microsecond long;
- async slices `in flight`, one per assignment, until its slot is free;
- flows from a dispatch over the training to the commit;
- counters: in flight, V, version.

There are no measured values. So the same run gives the same bytes, and the two runs of an exact
pair differ only in number and name.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import orjson

from flame.analysis.costs.job_timelines import TimedJob, jobs_of
from flame.config.wording.terms import is_in_rounds
from flame.store.rundir import RunDir
from flame.store.slot_timeline import Slot, last_stamp, slots_of

Event = dict[str, Any]

CYCLES, DISPATCHES, COMMITS, FIRST_CLIENT = 1, 2, 3, 10
"""Thread numbers. 0 has the counters."""
INSTANT = 1_000
"""Drawn length of something that takes no time, in ns."""
SLICES = {
    "receiving": "download",
    "computing": "train v{version}",
    "paused": "withheld",
    "sending": "upload",
    "waiting": "wait",
}
ORDER = "MXbestfC"
"""Order of event types with the same time: outer ones come first."""


@dataclass(frozen=True, slots=True)
class Lane:
    """One thread: its number, name and jobs."""

    tid: int
    name: str
    jobs: tuple[TimedJob, ...]


def trace(runs: Sequence[RunDir]) -> str:
    """Return the trace of these runs as JSON, with one event per line.

    Raises TelemetryError if a run can't be read.
    """
    named = [
        {"pid": pid, "run": run.label, "world": run.world.kind, "run_fp": run.run_fp}
        for pid, run in enumerate(runs, 1)
    ]
    lines = [
        orjson.dumps(event).decode()
        for pid, run in enumerate(runs, 1)
        for event in events(run, pid)
    ]
    head = orjson.dumps({"axis": "stamps", "runs": named}).decode()
    return (
        '{"displayTimeUnit":"ms","otherData":'
        + head
        + ',"traceEvents":[\n'
        + ",\n".join(lines)
        + "\n]}\n"
    )


def events(run: RunDir, pid: int) -> list[Event]:
    """Return the events of one run, in order."""
    slots = slots_of(run)
    rounds = run.telemetry.frame("agg_round").sort("cycle", maintain_order=True).rows(named=True)
    lanes = _lanes(jobs_of(run).all, run.condition.nodes)
    in_rounds = is_in_rounds(run.condition)
    found = [
        *_work(lanes),
        *_cycles(rounds, in_rounds=in_rounds),
        *_commits(rounds, in_rounds=in_rounds),
        *_dispatches(slots),
        *_in_flight(slots, pid),
        *_flows(lanes, pid),
    ]
    found += [*_slot_counts(slots, last_stamp(run)), *_counters(rounds)]
    found.sort(
        key=lambda event: (
            event["ts"],
            ORDER.index(event["ph"]),
            -event.get("dur", 0.0),
            event["tid"],
        )
    )
    names = _names(f"{run.world.kind} {run.label}", lanes, pid, in_rounds=in_rounds)
    return [{"pid": pid} | event for event in (*names, *found)]


def _lanes(jobs: Iterable[TimedJob], nodes: Sequence[str]) -> list[Lane]:
    """Return a lane per client, and further ones for overlapping work."""
    own: dict[str, list[list[TimedJob]]] = {node: [[]] for node in nodes}
    for job in (job for job in jobs if job.spans):
        levels = own.setdefault(job.client, [[]])
        ended = (level for level in levels if not level or level[-1].spans[-1].end_ns <= job.sent)
        free = next(ended, None)
        if free is None:
            free = []
            levels.append(free)
        free.append(job)
    named = [
        (f"{node} (overlap)" if depth else node, level)
        for node, levels in own.items()
        for depth, level in enumerate(levels)
    ]
    return [
        Lane(FIRST_CLIENT + number, name, tuple(level))
        for number, (name, level) in enumerate(named)
    ]


def _names(process: str, lanes: Sequence[Lane], pid: int, *, in_rounds: bool) -> Iterator[Event]:
    threads = [
        (CYCLES, "rounds" if in_rounds else "cycles"),
        (DISPATCHES, "dispatches"),
        (COMMITS, "models" if in_rounds else "commits"),
        *((lane.tid, lane.name) for lane in lanes),
    ]
    yield {"ph": "M", "tid": 0, "name": "process_name", "args": {"name": process}}
    yield {"ph": "M", "tid": 0, "name": "process_sort_index", "args": {"sort_index": pid}}
    for tid, name in threads:
        yield {"ph": "M", "tid": tid, "name": "thread_name", "args": {"name": name}}
        yield {"ph": "M", "tid": tid, "name": "thread_sort_index", "args": {"sort_index": tid}}


def _slice(tid: int, name: str, start: int, end: int, **args: Any) -> Event:
    return {
        "ph": "X",
        "tid": tid,
        "name": name,
        "ts": start / 1000,
        "dur": (end - start) / 1000,
        "args": args,
    }


def _work(lanes: Sequence[Lane]) -> Iterator[Event]:
    for lane in lanes:
        for job in lane.jobs:
            place = {
                "id": job.id,
                "version": job.at.model_version,
                "bin": job.at.bin,
                "iteration": job.at.iteration,
                "ending": job.ending,
            }
            for span in job.spans:
                is_answer = job.ending == "asked" and span.phase == "computing"
                name = "loss" if is_answer else SLICES[span.phase].format(**place)
                yield _slice(lane.tid, name, span.begin_ns, span.end_ns, **place)


def _cycles(rounds: Sequence[Event], *, in_rounds: bool) -> Iterator[Event]:
    """Yield each cycle, from the previous close to its own."""
    start = 0
    for row in rounds:
        place = {name: row[name] for name in ("bin", "iteration", "goal", "concurrency")}
        place["lap"] = row["round"]
        name = f"round {row['model_version'] + 1}" if in_rounds else f"cycle {row['cycle']}"
        yield _slice(CYCLES, name, start, max(start, row["stamp_ns"]), **place)
        start = max(start, row["stamp_ns"])


def _commits(rounds: Sequence[Event], *, in_rounds: bool) -> Iterator[Event]:
    long = _lengths({row["stamp_ns"] for row in rounds})
    word = "model" if in_rounds else "commit"
    for row in rounds:
        name = f"{word} v{row['model_version'] + 1}" if row["committed"] else "keep"
        members = [member["trainer"] for member in row["cohort"]]
        details = {
            "cycle": row["cycle"],
            "reason": row["reason"],
            "cohort": members,
            "V": row["variance"],
        }
        yield _slice(
            COMMITS, name, row["stamp_ns"], row["stamp_ns"] + long[row["stamp_ns"]], **details
        )


def _dispatches(slots: Sequence[Slot]) -> Iterator[Event]:
    batches: dict[int, list[Slot]] = defaultdict(list)
    for slot in slots:
        batches[slot.start].append(slot)
    long = _lengths(batches.keys())
    for stamp, batch in batches.items():
        details = {
            "clients": [slot.client for slot in batch],
            "payloads": [slot.payload for slot in batch],
        }
        yield _slice(DISPATCHES, f"dispatch {len(batch)}", stamp, stamp + long[stamp], **details)


def _lengths(stamps: Iterable[int]) -> dict[int, int]:
    """Return how long to draw each instant: a microsecond, or until the next one."""
    ordered = sorted(stamps)
    return {
        one: min(INSTANT, two - one)
        for one, two in zip(ordered, [*ordered[1:], 1 << 62], strict=False)
    }


def _in_flight(slots: Sequence[Slot], pid: int) -> Iterator[Event]:
    for slot in slots:
        common = {"cat": "in flight", "id": f"{pid}.{slot.id}", "tid": 0, "name": slot.client}
        yield common | {
            "ph": "b",
            "ts": slot.start / 1000,
            "args": {"payload": slot.payload, "ending": slot.ending},
        }
        yield common | {"ph": "e", "ts": slot.end / 1000}


def _flows(lanes: Sequence[Lane], pid: int) -> Iterator[Event]:
    """Yield the flow of each assignment: dispatch, training, commit. Without a commit it ends at
    the training.
    """
    for lane in lanes:
        for job in (job for job in lane.jobs if job.ending != "asked"):
            common = {"cat": "assign", "id": f"{pid}.{job.id}", "name": "assign"}
            yield common | {"ph": "s", "tid": DISPATCHES, "ts": job.sent / 1000}
            if job.closed is None:
                yield common | {"ph": "f", "bp": "e", "tid": lane.tid, "ts": job.sent / 1000}
            else:
                yield common | {"ph": "t", "tid": lane.tid, "ts": job.sent / 1000}
                yield common | {"ph": "f", "bp": "e", "tid": COMMITS, "ts": job.closed / 1000}


def _counter(name: str, stamp: int, value: float) -> Event:
    return {"ph": "C", "tid": 0, "name": name, "ts": stamp / 1000, "args": {name: value}}


def _slot_counts(slots: Sequence[Slot], last: int) -> Iterator[Event]:
    """Count the slots in use after each stamp."""
    changes: dict[int, int] = defaultdict(int)
    for slot in slots:
        changes[slot.start] += 1
        if slot.ending != "open":
            changes[slot.end] -= 1
    held = 0
    for stamp in sorted(changes.keys() | {last}):
        held += changes.get(stamp, 0)
        yield _counter("in flight", stamp, held)


def _counters(rounds: Sequence[Event]) -> Iterator[Event]:
    for number, row in enumerate(rounds):
        if not number:
            yield _counter("version", 0, row["model_version"])
        if row["variance"] is not None:
            yield _counter("V", row["stamp_ns"], row["variance"])
        if row["committed"]:
            yield _counter("version", row["stamp_ns"], row["model_version"] + 1)
