"""Gives the records of a run up to release 0.10 what the table of jobs needs.

They have the lengths of a job's parts, from which its phases follow. They lack planned faults,
whose time counts as a transfer, and the watts and planned passes, which stay unknown.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any

import polars as pl

from flame.config.condition import Condition
from flame.config.fleet.offline import offline_rule, work_ends
from flame.config.rounds import frees_client_at_arrival
from flame.core.spans import Span, while_online, with_pauses
from flame.core.time import seconds
from flame.core.trace import AnyTrace
from flame.errors import ConfigError
from flame.fleet.availability import unfolding_traces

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
