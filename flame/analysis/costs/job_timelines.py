"""Follows each job through the server's records: what its client did when, and how it ended.

`dispatch` has the planned spans, and `settled` may replace them. They are cut where the job is
dropped, its client leaves, or the run ends. The waits of `agg_round` are added after them. Busy
shares, engagements, waste, timelines and `flame.analysis.costs.job_table` all read these jobs.

A job may outlast its slot (`flame.store.slot_timeline`).
"""

from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from heapq import merge
from itertools import repeat
from typing import Any, Literal

import polars as pl

from flame.config.condition import Condition
from flame.core.job_phases import Span, cut_at, ns_by_phase
from flame.core.progress import Progress
from flame.core.time import seconds
from flame.migrations.job_costs import JobsWithoutSpans, with_work_ns
from flame.store.rundir import RunDir
from flame.telemetry.columns import ORDINALS

JobEnding = Literal["accepted", "rejected", "dropped", "left", "open", "asked"]
Plain = Mapping[str, Any]

_TIMES = "id trainer due_ns delay_ns up_ns work_ns flops spans planned_passes"
JOB_RECORDS = {
    "dispatch": f"{_TIMES} stamp_ns watts {' '.join(ORDINALS)}",
    "settled": _TIMES,
    "accepted": "id accepted interval_ns cycle",
    "straggler": "id dropped stamp_ns passes up_bytes",
    "voided": "id stamp_ns passes up_bytes",
    "poll": f"stamp_ns answers {' '.join(ORDINALS)}",
    "agg_round": "cycle cohort stamp_ns server_ns ready_ns waits",
    "run_end": f"waits open_answers arrived {' '.join(ORDINALS)}",
    "peer": "node up why",
    "intrusion": "voided",
}
"""The kinds of records that jobs follow from, and the columns that are used."""


@dataclass(slots=True)
class TimedJob:
    """One assignment, or a candidate's answer to a selector, which is `asked` and has no id.

    All times are stamps in ns.

    work_ns, passes, flops: of its whole work, done once.
    ended: when its update was accepted or rejected, or when it was given up.
    closed: the close of the cycle that has its update. last_cycle: the last that dealt with it.
    is_waiting: whether its client is still not free at the end of `spans`.
    modelled: the record with its passes and bytes, if no client's record counts.
    """

    id: int | None
    client: str
    at: Progress
    sent: int
    spans: list[Span]
    work_ns: int
    passes: float | None
    flops: float | None
    watts: list[float] | None
    last_cycle: int
    ending: JobEnding = "open"
    ended: int | None = None
    closed: int | None = None
    is_waiting: bool = False
    modelled: Plain | None = None

    @property
    def freed(self) -> int | None:
        """When its client is free again, or an open job is due; None if it still waits."""
        if self.is_waiting:
            return None
        return max(self.ended or 0, self.spans[-1].end_ns if self.spans else self.sent)


class JobReader:
    """The jobs of a finished run, or of one that goes on.

    all: the newest `most` jobs, as they were sent.
    active: by id, those that are open, whose updates are in no cycle yet, or whose clients wait.
    end: the last stamp at which a job ended, a cycle had its result, or the time was up.
    given_up: by cycle, id and client of the jobs whose whole work counts without an update.
    """

    def __init__(self, condition: Condition, most: int | None = None) -> None:
        self.all = deque[TimedJob](maxlen=most)
        self.active: dict[int, TimedJob] = {}
        self.end = 0
        self.given_up: dict[int, list[tuple[int, str]]] = {}
        self._condition = condition
        self._converter: JobsWithoutSpans | None = None

    def read(self, kind: str, record: Plain, stamp: int) -> None:
        """Take the server's next record, as a line has it or as a row of a frame."""
        if kind == "dispatch" and record.get("spans") is None:
            self._converter = self._converter or JobsWithoutSpans(self._condition)
        limit_s = self._condition.stop.runtime_s
        if kind == "run_end" and limit_s is not None and stamp > seconds(limit_s):
            self.end = max(self.end, seconds(limit_s))
        if self._converter is None:
            self._read(kind, record)
            return
        for converted in self._converter.convert(kind, record, stamp):
            self._read(*converted)
        if kind == "agg_round" and (jobs := [*self._converter.given_up(record["stamp_ns"])]):
            self.given_up[record.get("at", record)["cycle"]] = jobs

    def _read(self, kind: str, record: Plain) -> None:
        job = self.active.get(record.get("id", 0))
        match kind:
            case "dispatch":
                self.active[record["id"]] = self._add(record)
            case "settled" if job:
                job.spans, job.work_ns = _spans_of(record), record["work_ns"]
                job.passes, job.flops = record.get("planned_passes"), record["flops"]
            case "accepted" if job:
                ending: JobEnding = "accepted" if record["accepted"] else "rejected"
                self._end(record["id"], ending, record["interval_ns"][1])
                job.last_cycle = record.get("at", record)["cycle"]
            case "straggler" if job and record["dropped"]:
                self._give_up(job, "dropped", record)
            case "voided" if job and job.ending == "open":
                self._give_up(job, "left", record)
            case "poll":
                for answer in record.get("answers") or ():
                    job = self._add({**record, **answer, "id": None, "work_ns": 0})
                    job.ending, job.ended, job.modelled = "asked", job.freed, answer
            case "agg_round":
                self._add_waits(record)
                self._close(record)
            case "run_end":
                self._add_waits(record)
                self._add_unfinished(record)

    def _add(self, record: Plain) -> TimedJob:
        ordinals = record.get("at", record)
        at = Progress(*[ordinals[name] for name in ORDINALS])
        sent = record["id"], record["trainer"], at, record["stamp_ns"], _spans_of(record)
        work = record["work_ns"], record.get("planned_passes"), record.get("flops")
        self.all.append(job := TimedJob(*sent, *work, record.get("watts"), at.cycle))
        return job

    def _add_unfinished(self, end: Plain) -> None:
        for answer in end.get("open_answers") or ():
            spans = _spans_of(answer)
            sent = {"id": None, "stamp_ns": spans[0].begin_ns if spans else self.end}
            work = {"work_ns": ns_by_phase(spans)["computing"], "planned_passes": answer["passes"]}
            job = self._add({**end, **answer, **sent, **work})
            job.ending, job.modelled = "asked", {"down_bytes": answer["down_bytes"]}
        for upload in end.get("arrived") or ():
            if uploading := self.active.get(upload["id"]):
                uploading.modelled = upload

    def _end(self, number: int, ending: JobEnding, stamp: int) -> None:
        job = self.active[number] if ending == "accepted" else self.active.pop(number)
        job.ending, job.ended, self.end = ending, max(job.sent, stamp), max(self.end, stamp)

    def _give_up(self, job: TimedJob, ending: JobEnding, record: Plain) -> None:
        self._end(record["id"], ending, record["stamp_ns"])
        job.spans, job.modelled = cut_at(job.spans, record["stamp_ns"]), record

    def _add_waits(self, record: Plain) -> None:
        for wait in (waits := record.get("waits") or ()):
            if job := self.active.get(wait["id"]):
                job.is_waiting = not wait["is_over"]
                if wait["begin_ns"] < wait["end_ns"]:
                    job.spans.append(Span(wait["phase"], wait["begin_ns"], wait["end_ns"]))
        for wait in waits:
            self._forget_if_over(wait["id"])

    def _forget_if_over(self, number: int) -> None:
        """After a `server.call` with `waits`, a client may wait although its update is used."""
        if (job := self.active.get(number)) and job.closed is not None and not job.is_waiting:
            del self.active[number]

    def _close(self, record: Plain) -> None:
        self.end = max(self.end, record.get("ready_ns") or record["stamp_ns"])
        for member in record["cohort"]:
            if job := self.active.get(member["id"]):
                job.closed, job.last_cycle = record["stamp_ns"], record.get("at", record)["cycle"]
                self._forget_if_over(member["id"])


def _spans_of(record: Plain) -> list[Span]:
    return [Span(**span) for span in record["spans"]]


def jobs_of(run: RunDir, only: pl.Series | None = None) -> JobReader:
    """Read the jobs of a run. It has none below telemetry `full`.

    only: the ids of the assignments that are needed, to save time.
    """
    run.telemetry.load(*JOB_RECORDS)
    jobs = JobReader(run.condition)
    records = (zip(repeat(kind), _rows(run, kind, only)) for kind in JOB_RECORDS)
    for kind, row in merge(*records, key=lambda each: each[1]["_seq"]):
        jobs.read(kind, row, row["_stamp_ns"] or 0)
    return jobs


def _rows(run: RunDir, kind: str, only: pl.Series | None) -> Iterator[Plain]:
    frame = run.telemetry.frame(kind, *JOB_RECORDS[kind].split(), "_seq", "_stamp_ns")
    if kind == "dispatch" and frame["work_ns"].has_nulls():
        frame = with_work_ns(frame, run.telemetry.frame("trainer_round", "id", "delay_ns"))
    if only is not None and "id" in frame:
        frame = frame.filter(pl.col("id").is_in(only.implode()))
    return frame.iter_rows(named=True)
