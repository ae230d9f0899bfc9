"""The table of jobs, `run.frame("job")`: their seconds by phase, their costs, and what was wasted.

A client's own records count only if its update has arrived. Whether it had finished a job that was
given up depends on the machine, so such a job counts as the server models it.
"""

from pathlib import Path
from typing import Any

import polars as pl

from flame.analysis.costs.job_timelines import TimedJob, jobs_of
from flame.config.condition import Condition
from flame.config.rounds import cancels_work
from flame.config.world import World
from flame.core.job_phases import JOB_PHASES, cut_at, joules_in, ns_by_phase
from flame.core.time import in_seconds
from flame.cumulative_costs import share_of_passes
from flame.store.rundir import RunDir

_NAMES = {"job": pl.Int64, "client": pl.String, "version": pl.Int64, "ending": pl.String}
_SECONDS = ("sent_s", "ended_s", *(f"{phase}_s" for phase in JOB_PHASES), "repeated_s")
_AMOUNTS = ("passes", "repeated_passes", "work", "energy")
_BYTES = ("down_bytes", "up_bytes")
_SCHEMA: dict[str, Any] = {
    **_NAMES,
    **dict.fromkeys((*_SECONDS, *_AMOUNTS), pl.Float64),
    **dict.fromkeys(_BYTES, pl.Int64),
}
_ARRIVED = ("accepted", "rejected")
COUNTED = pl.coalesce("counted_bytes", "message_bytes").alias("message_bytes")
"""Gives the records `comm` the sizes with which they count as traffic."""


def job_table(run: RunDir, only: pl.Series | None = None) -> pl.DataFrame:
    """Return a row for each job (docs/reference/measures.md#the-table-of-jobs).

    only: as in `jobs_of`.
    """
    jobs = jobs_of(run, only)
    table = pl.DataFrame([_row(job, jobs.end) for job in jobs.all], _SCHEMA)
    reported = run.telemetry.frame("trainer_round", "id", "passes")
    for part in (reported.rename({"passes": "reported"}), _sizes(run, "down"), _sizes(run, "up")):
        first = part.unique("id", keep="first").rename({"id": "job"})
        table = table.join(first, "job", "left", maintain_order="left")
    arrived = pl.when(pl.col("ending").is_in(_ARRIVED))
    planned = sum(job.passes or 0 for job in jobs.all if job.ending in _ARRIVED)
    share = share_of_passes(table.select(arrived.then("reported").sum()).item(), planned)
    repeated = share * pl.col("repeated_passes")
    is_open = pl.col("ended_s").is_null()
    of_others = pl.when(is_open).then(share * pl.col("passes")).otherwise("passes")
    return table.with_columns(
        passes=arrived.then(pl.col("reported") + repeated.fill_null(0)).otherwise(of_others),
        repeated_passes=repeated,
        down_bytes=pl.coalesce("down_message", "down_bytes"),
        up_bytes=arrived.then("up_message").otherwise("up_bytes"),
        downlink=pl.coalesce("down_timed", "down_bytes"),
        uplink=arrived.then("up_timed").otherwise("up_bytes"),
    ).select(*_SCHEMA, "downlink", "uplink")


def _row(job: TimedJob, end: int) -> dict[str, Any]:
    spans = cut_at(job.spans, end) if job.freed is None or job.ended is None else job.spans
    ns = ns_by_phase(spans)
    done = ns["computing"] / job.work_ns if job.work_ns else 1.0
    repeated = max(0.0, done - 1) if job.ending in _ARRIVED else 0.0
    row: dict[str, Any] = {
        "job": job.id,
        "client": job.client,
        "version": job.at.model_version,
        "ending": job.ending,
        "sent_s": in_seconds(job.sent),
        "ended_s": job.ended and in_seconds(job.ended),
        **{f"{phase}_s": in_seconds(length) for phase, length in ns.items()},
        "repeated_s": in_seconds(round(repeated * job.work_ns)),
        "passes": job.passes and done * job.passes,
        "repeated_passes": job.passes and round(repeated * job.passes),
        "work": job.flops and done * job.flops,
        "up_bytes": 0,
    }
    if job.watts:
        row["energy"] = joules_in(spans, job.watts)
    modelled = job.modelled or {}
    return row | {name: modelled[name] for name in ("passes", *_BYTES) if name in modelled}


def _sizes(run: RunDir, way: str) -> pl.DataFrame:
    names = {"message_bytes": f"{way}_message", "timed_bytes": f"{way}_timed"}
    messages = run.telemetry.frame("comm", "id", "direction", "payload", "counted_bytes", *names)
    messages = messages.with_columns(COUNTED)
    first = messages.filter(pl.col("payload") != "resend", direction=way)
    return first.select("id", *names).rename(names)


# ---- What a run has spent on work that never reached its model.


def wasted(run: RunDir) -> dict[str, float]:
    """Return the numbers of dropped and rejected jobs, and the `work_s`, `passes` and `bytes` of
    these, of jobs whose clients have left, and of work that was done again.

    Needs telemetry `full`.
    """
    return _waste_in(job_table(run))


def _waste_in(jobs: pl.DataFrame) -> dict[str, float]:
    ending = pl.col("ending")
    lost = pl.when(ending.is_in(["dropped", "rejected", "left"]))
    amounts = jobs.select(
        dropped=ending == "dropped",
        rejected=ending == "rejected",
        work_s=lost.then("computing_s").otherwise("repeated_s"),
        passes=lost.then("passes").otherwise("repeated_passes").round().cast(pl.Int64),
        bytes=lost.then(pl.sum_horizontal("down_bytes", "up_bytes")),
    )
    return amounts.sum().with_columns(pl.col("work_s").round(9)).row(0, named=True)


def waste_in_words(path: Path, condition: Condition, world: World) -> str:
    """Return the waste, for the last line of a run; empty if nothing is known to be dropped."""
    if not cancels_work(condition) or world.level != "full":
        return ""
    run = RunDir(path)
    frame = run.telemetry.frame
    dropped = frame("straggler", "id", "dropped").filter("dropped")["id"]
    if dropped.is_empty():
        return ""
    rejected = frame("accepted", "id", "accepted").filter(accepted=False)["id"]
    jobs = job_table(run, pl.concat([dropped, rejected]))
    total, assigned = _waste_in(jobs), frame("dispatch", "id").height
    joules = jobs.filter(pl.col("ending").is_in(["dropped", "rejected"]))["energy"].sum()
    energy = f", {joules:.3g} J" if joules else ""
    more = f" and {total['rejected']} rejected" if total["rejected"] else ""
    return (
        f"; {total['dropped']} of {assigned} jobs dropped{more}, wasting"
        f" {total['work_s']:.3g} s of work{energy} and {total['bytes'] / 1e6:.3g} MB of traffic"
    )
