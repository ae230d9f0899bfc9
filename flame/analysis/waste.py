"""What a run has spent on work that never reached its model (`flame.analysis.job_table`)."""

from pathlib import Path

import polars as pl

from flame.analysis.job_table import job_table
from flame.config.condition import Condition
from flame.config.rounds import cancels_work
from flame.config.world import World
from flame.store.rundir import RunDir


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
