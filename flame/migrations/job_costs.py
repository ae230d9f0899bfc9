"""The jobs of runs up to release 0.10: what the table of jobs needs, and whether their costs still
hold.

They have the lengths of a job's parts, from which its phases follow. They lack planned faults,
whose time counts as a transfer, and the watts and planned passes, which stay unknown.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, NamedTuple

import numpy as np
import polars as pl

from flame.config import rounds
from flame.config.condition import Condition
from flame.config.fleet.offline_work import offline_rule, work_ends
from flame.config.rounds import frees_client_at_arrival
from flame.core.availability_trace import AnyTrace
from flame.core.job_phases import Span, while_online, with_pauses
from flame.core.time import seconds
from flame.errors import ConfigError
from flame.fleet.availability import unfolding_traces
from flame.methods.algorithm import Algorithm, Scheduler
from flame.policies.plugins import is_external

Plain = Mapping[str, Any]


class JobsWithoutSpans:
    """An adapter for the server's records, which it must get in order."""

    def __init__(self, condition: Condition) -> None:
        self._rule, self._leaves = offline_rule(condition), condition.population.leaves
        self._has_waits = not frees_client_at_arrival(condition)
        self._traces: Mapping[str, AnyTrace] = {}
        if self._rule != "continue":
            with suppress(ConfigError):  # without the file, all pauses come after the work
                self._traces = unfolding_traces(condition)
        self._last_jobs: dict[str, Plain] = {}
        self._ready = 0
        self._open: dict[int, Plain] = {}
        self._voided = set[int]()

    def convert(self, kind: str, record: Plain, stamp: int) -> Iterator[tuple[str, Plain]]:
        """Yield the kinds and the records that today's server would write for one."""
        self._follow(kind, record)
        match kind:
            case "dispatch" | "settled":
                sent = self._last_jobs[record["trainer"]] if kind == "settled" else {}
                job = self._last_jobs[record["trainer"]] = self._with_spans({**sent, **record})
                yield kind, job
            case "agg_round":
                self._ready = max(self._ready, record["stamp_ns"]) + (record.get("server_ns") or 0)
                waits = [*map(self._wait, record["cohort"])] if self._has_waits else []
                yield kind, {**record, "ready_ns": self._ready, "waits": waits}
            case "peer" if not record["up"] and record["node"] in self._last_jobs:
                node = record["node"]
                left = seconds(self._leaves[node]) if record["why"] == "planned" else stamp
                yield "voided", _voided(self._last_jobs[node]["id"], left)
            case "intrusion":
                yield from (("voided", _voided(job, stamp)) for job in record["voided"] or ())
            case _:
                yield kind, record

    def given_up(self, stamp: int) -> Iterator[tuple[int, str]]:
        """Yield id and client of the jobs that a close at this stamp is the first to count.

        No record ended the job of a client that had left. It counted as a whole when it was due.
        """
        for number, job in [*self._open.items()]:
            client = job["trainer"]
            is_leaving = client in self._leaves or number in self._voided
            if is_leaving and max(job["due_ns"], seconds(self._leaves.get(client, 0.0))) < stamp:
                del self._open[number]
                yield number, client

    def _follow(self, kind: str, record: Plain) -> None:
        if kind == "dispatch":
            self._open[record["id"]] = record
        elif kind == "accepted" or (kind == "straggler" and record["dropped"]):
            self._open.pop(record["id"], None)
        elif kind == "intrusion":
            self._voided.update(record["voided"] or ())

    def _with_spans(self, job: Plain) -> Plain:
        sent, due, up_ns = job["stamp_ns"], job["due_ns"], job.get("up_ns") or 0
        done = sent + job["delay_ns"] - up_ns
        work_ns = job.get("work_ns") or done - sent
        start, trace = max(sent, done - work_ns), self._traces.get(job["trainer"])
        if trace is not None:
            done = min(work_ends(self._rule, trace, start, work_ns) or done, due - up_ns)
        computing = while_online(trace, "computing", range(start, done))
        busy = Span("receiving", sent, start), *computing, Span("sending", due - up_ns, due)
        return {**job, "work_ns": work_ns, "spans": [*map(vars, with_pauses(busy, sent, due))]}

    def _wait(self, member: Plain) -> Plain:
        """A settled update may have arrived before it was accepted."""
        accepted = member["stamp_ns"]
        due = self._last_jobs.get(member["trainer"], {}).get("due_ns", accepted)
        span = Span("waiting", min(accepted, due), self._ready)
        return vars(span) | {"id": member["id"], "is_over": True}


def _voided(job: int, stamp: int) -> Plain:
    return {"id": job, "stamp_ns": stamp, "passes": None, "up_bytes": None}


def with_work_ns(dispatches: pl.DataFrame, finished: pl.DataFrame) -> pl.DataFrame:
    """Fill in what only clients recorded up to release 0.4. finished: their `trainer_round`.

    An unfinished job is taken to be as long as its client's longest.
    """
    own = finished.select("id", own_ns="delay_ns").unique("id")
    jobs = dispatches.join(own, "id", "left", maintain_order="left")
    longest = pl.col("own_ns").max().over("trainer")
    return jobs.with_columns(work_ns=pl.coalesce("work_ns", "own_ns", longest))


# ---- Whether a run of a release up to 0.10 has other costs than a new run would.
#
# Most have the same. What the records don't rule out counts as changed.


class JobEvents(NamedTuple):
    """What has happened in a run, or may have.

    open_jobs: at a close. further_jobs: of one client in one cycle. losses: of clients.
    """

    open_jobs: bool
    further_jobs: bool
    drops: bool
    losses: bool
    scheduling: bool
    charges: bool
    questions: bool


def has_other_costs(run: Any, stored: Mapping[str, Any]) -> bool:
    """run: a `RunDir`, which stands above this module. stored: its `condition.json`."""
    match stored:
        case {"results": {"cost_rule": dict() as found}}:  # a curve file of 0.11 to 0.13
            return bool(found.get("outdated"))
    condition, had = run.condition, _events(run)
    has_faults, has_absences = bool(condition.faults), condition.availability.trace != "syn_0"
    waits = not rounds.frees_client_at_arrival(condition)
    has_other_waits = had.scheduling or had.losses or (waits and has_absences)
    in_any_run = (
        condition.speed_variation and had.further_jobs,
        had.open_jobs and condition.counts_work,
        has_other_waits and (condition.hardware or condition.system_model),
        had.charges and condition.eval.final,
    )
    in_its_jobs = (
        had.open_jobs or had.questions or had.losses or had.scheduling or has_faults,
        has_absences and condition.availability.offline_work == "lose",
        waits and (had.charges or rounds.frees_slot_at_arrival(condition)),
    )
    return any(in_any_run) or (run.world.level == "full" and any(in_its_jobs))


def _events(run: Any) -> JobEvents:
    possible = _possible_events(run)
    if not run.has_all_records:
        return possible
    frame = run.telemetry.frame
    closes = frame("agg_round", "cycle", "server_ns", "rejects")
    known = possible._replace(charges=bool(closes["server_ns"].sum()))
    if run.world.level != "full":
        has_retries = known.drops or bool(closes["rejects"].sum())
        return known._replace(further_jobs=known.open_jobs or has_retries)
    sent, late = frame("dispatch", "cycle", "trainer"), frame("straggler", "cycle", "dropped")
    dropped = late["cycle"].filter(late["dropped"]).to_numpy()
    ended = np.sort(np.concatenate([frame("accepted", "cycle")["cycle"].to_numpy(), dropped]))
    begun, last = np.sort(sent["cycle"].to_numpy()), closes["cycle"].to_numpy().max(initial=0)
    return known._replace(
        open_jobs=not np.array_equal(begun[begun <= last], ended[ended <= last]),
        further_jobs=sent.is_duplicated().any(),
        drops=bool(len(dropped)),
        losses=bool(run.condition.population.leaves or frame("intrusion", "voided").height),
        scheduling=known.scheduling and bool(frame("scheduled", "cycle").height),
        questions=bool(frame("poll", "cycle").height),
    )


def _possible_events(run: Any) -> JobEvents:
    """A user's class isn't loaded, so it may do anything."""
    condition, method = run.condition, run.condition.method
    scheduling = is_external(method) or isinstance(method, Scheduler)
    losses = bool(condition.population.leaves or run.world.unplanned) or run.world.kind == "real"
    has_spare_jobs = (
        min(rounds.first_concurrency(condition), condition.clients) > condition.buffer_size
        or condition.sizes.type != "static"
        or any("sizes" in change.fields for change in condition.changes)
        or not rounds.waits_for_all(condition)
    )
    keeps_spare_jobs = has_spare_jobs and rounds.straggler_rule(condition) != "drop"
    return JobEvents(
        open_jobs=keeps_spare_jobs or scheduling or losses,
        further_jobs=True,  # any update may be rejected
        drops=scheduling or rounds.cancels_work(condition),
        losses=losses,
        scheduling=scheduling,
        charges=is_external(method) or isinstance(method, Algorithm),
        questions=condition.select.type == "power_of_choice" or _has_own_selector(condition),
    )


def _has_own_selector(condition: Condition) -> bool:
    is_replaced = any("select" in change.fields for change in condition.changes)
    return is_replaced or is_external(condition.select)
