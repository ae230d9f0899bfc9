"""The jobs of a run as the route `/lanes` has them. All times are in seconds."""

from typing import Any

from flame.analysis.costs.job_timelines import TimedJob
from flame.core.job_phases import cut_at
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


def _ending_of(slot: Slot) -> str:
    return SLOT_ENDINGS.get(slot.ending, "taken" if slot.is_taken else "open")


def _seconds(*stamps: int) -> list[float]:
    return [round(stamp / 1e9, 6) for stamp in stamps]
