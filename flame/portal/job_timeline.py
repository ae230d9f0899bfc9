"""The jobs of a run as the route `/lanes` has them. All times are in seconds."""

from collections.abc import Iterator
from itertools import groupby
from typing import Any

from flame.analysis.costs.job_timelines import TimedJob
from flame.core.job_phases import Span, cut_at, ns_by_phase
from flame.store.slot_timeline import Slot

SLOT_ENDINGS = {
    "close": "close",
    "reject": "refused",
    "abandon": "given up",
    "void": "lost",
    "arrival": "arrived",
    "drop": "dropped",
    "carry": "carried over",
}


def duration_ns(job: TimedJob) -> int:
    """Return the time from the start of a job's download to the end of its upload."""
    return sum(span.end_ns - span.begin_ns for span in job.spans if span.phase != "waiting")


def drawn_job(job: TimedJob, slot: Slot | None, now: int, *, in_rounds: bool) -> list[Any]:
    """Return id, cycle, the endings of job and slot, and phase, begin and end of each span.

    in_rounds: whether to count only the cycles that are rounds.
    """
    cycle = job.at.model_version if in_rounds else job.at.cycle
    spans = [[span.phase, *_seconds(span.begin_ns, span.end_ns)] for span in cut_at(job.spans, now)]
    ending = job.ending if (job.ended or 0) <= now or job.id is None else "open"
    return [job.id, cycle, ending, slot and _ending_of(slot), spans]


def bars_of(job: TimedJob, slot: Slot, now: int) -> Iterator[list[Any]]:
    """Yield a bar for each stretch of an assignment between its pauses.

    A bar is id, cycle, start, done, due, end (None if that is after `now`), and how the slot ended.
    The begin and the end of the computing follow, unless these are start and done.
    """
    groups = groupby(job.spans, lambda span: span.phase in ("paused", "waiting"))
    stretches = [[*spans] for is_idle, spans in groups if not is_idle]
    stretches = stretches or [[Span("receiving", job.sent, job.sent)]]
    for spans in stretches:
        start, done, ns = spans[0].begin_ns, spans[-1].end_ns, ns_by_phase(spans)
        due, end = (max(done, slot.due), job.freed) if spans is stretches[-1] else (done, done)
        times = _seconds(start, done, due, None if end is None or end > now else end)
        work = start + ns["receiving"], done - ns["sending"]
        more = [] if work == (start, done) else _seconds(*work)
        yield [job.id, job.at.cycle, *times, _ending_of(slot), *more]


def _ending_of(slot: Slot) -> str:
    return SLOT_ENDINGS.get(slot.ending, "taken" if slot.is_taken else "open")


def _seconds(*stamps: int | None) -> list[float | None]:
    return [None if stamp is None else round(stamp / 1e9, 6) for stamp in stamps]
