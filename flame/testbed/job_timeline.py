"""Reads when each assignment of a free run was sent, received, answered and counted.

All times are seconds on the server's clock. A worker's clock is moved there by its quickest
heartbeat, which is taken to have needed half an idle round trip.
"""

from dataclasses import dataclass
from math import prod

import polars as pl

from flame.analysis.costs.measured_phases import phase
from flame.errors import ConfigError
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.storage.journal import read
from flame.store.rundir import RunDir
from flame.testbed.network_model import FRAMING
from flame.user_code.write_guards import sparing_files

HEAD_BYTES = 200
"""About the size of an assignment without its tensors."""
DISTURBANCES = ("gone", "respawn", "disconnected", "planned")
AT = pl.col("_t_ns") / 1e9


@dataclass(frozen=True)
class Timeline:
    """rows: one for each assignment; what hasn't happened by `end_s` is null. Columns: id, client,
        worker, delay_s, work_s, planned_ns, counted, stepped, is_dropped, and start, end and bytes
        of down and up. The arrival of a dropped assignment's update is never recorded.
    end_s: the end of the run, or its first fault.
    """

    run: RunDir
    rows: pl.DataFrame
    end_s: float


def read_timeline(run: RunDir) -> Timeline:
    """Raises ConfigError if the records of a worker are missing."""
    frame, names, end_s = run.telemetry.frame, run.world.names, _end_s(run)
    hosts = {node: names[at % len(names)] for at, node in enumerate(run.condition.nodes)}
    comm = frame("comm").filter(pl.col("payload") != "resend")
    size = pl.col("message_bytes") + FRAMING
    dropped = frame("straggler").filter("dropped")["id"].to_list()
    rows = frame("dispatch").select(
        "id",
        "trainer",
        "payload",
        "model_version",
        "due_ns",
        "stamp_ns",
        worker=pl.col("trainer").replace_strict(hosts, return_dtype=pl.String),
        is_dropped=pl.col("id").is_in(dropped),
    )
    for part in (
        comm.filter(direction="down").select("id", down_start=AT, down_bytes=size),
        frame("task_recv").select("id", down_end=AT),
        frame("trainer_round").select("id", "phases", planned_ns="delay_ns"),
        comm.filter(direction="up").select("id", up_start=AT, up_bytes=size),
        frame("lateness").select("id", "late_s", stepped=AT),
        frame("accepted").select("id", counted=pl.col("interval_ns").list.last() / 1e9),
    ):
        rows = rows.join(part.unique("id", keep="first"), on="id", how="left")
    rows = rows.filter(pl.col("down_start") < end_s).sort("id")
    rows = rows.with_columns(up_end=pl.col("late_s") + pl.col("due_ns") / 1e9, work_s=_work_s())
    for worker in rows.filter(pl.col("up_end") < end_s, pl.col("up_start").is_null())["worker"]:
        raise ConfigError(
            f"`{run.label}` lacks the records of `{worker}`",
            "copy the run's folder from that worker's host, without condition.json",
        )
    # A step of the server lasts until the assignments that it leads to have left.
    left = rows.group_by(counted=pl.col("stamp_ns") / 1e9).agg(left=pl.mean("down_start"))
    rows = rows.join(left, on="counted", how="left", maintain_order="left")
    rows = rows.with_columns(stepped=pl.coalesce("left", "stepped"))
    is_known = (pl.col("payload") == "full") & ~pl.struct(
        "worker", "model_version", "payload"
    ).is_first_distinct()
    times = pl.col("down_end", "up_start", "up_end", "counted")
    rows = _on_one_clock(run, rows).with_columns(
        pl.when(times <= end_s).then(times),
        down_bytes=pl.when(is_known).then(HEAD_BYTES + FRAMING).otherwise("down_bytes"),
    )
    return Timeline(run, rows, end_s)


def sizes_of(run: RunDir) -> tuple[dict[str, int], int]:
    """Return the samples of each client, and the parameters of the model."""
    for path in sorted(run.path.glob("journal/*.jsonl")):
        header, _ = read(path)
        samples = dict(zip(run.condition.nodes, header["samples"], strict=True))
        return samples, sum(map(prod, header["layout"]["shapes"]))
    with sparing_files(run.runnable.task, bool(run.condition.external)):
        facts = open_learner(run.runnable, hosted=()).facts
    return dict(facts.samples), facts.layout.size


def _work_s() -> pl.Expr:
    """Return the time of a job, without waits for other jobs or for the end of an absence."""
    is_held = (pl.col("due_ns") - pl.col("stamp_ns")) / 1e9 > phase("compute")
    before = pl.col("up_start").shift().over("worker", order_by="up_start")
    computed = phase("compute") + phase("to_device").fill_null(0) + phase("to_host").fill_null(0)
    # A job that was cancelled after it had begun has used the device, but has left no record.
    is_cancelled = pl.col("is_dropped") & pl.col("up_start").is_null()
    follows_cancelled = is_cancelled.shift(fill_value=False).over("worker")
    has_waited = is_held | follows_cancelled | (before > pl.col("down_end"))
    return pl.when(has_waited).then(computed).otherwise(pl.col("up_start") - pl.col("down_end"))


def _end_s(run: RunDir) -> float:
    """After a fault, messages travel twice and clocks start again."""
    frame = run.telemetry.frame
    faults = (
        frame("fault").filter(pl.col("what").is_in(DISTURBANCES)),
        frame("comm").filter(payload="resend", direction="down"),
        frame("agg_round").top_k(1, by="_t_ns"),
    )
    return float(min((at / 1e9 for each in faults for at in each["_t_ns"] if at), default=0.0))


def _on_one_clock(run: RunDir, rows: pl.DataFrame) -> pl.DataFrame:
    clocks = (
        run.telemetry.frame("connection")
        .filter(pl.col("life") == pl.col("life").min().over("worker"))
        .group_by("worker")
        .agg(behind_s=pl.min("behind_ns") / 1e9, delay_s=pl.min("round_trip_ns") / 2e9)
    )
    quickest = (pl.col("up_end") - pl.col("up_start")).min().over("worker")
    delay = pl.col("delay_s").fill_null(0.0)
    return rows.join(clocks, on="worker", how="left", maintain_order="left").with_columns(
        pl.col("down_end", "up_start") + pl.min_horizontal("behind_s", quickest) - delay, delay
    )
