"""Sessions: the periods in which a client was available, and the updates from each.

The length of a session that began before the run or ended after it is unknown; `cut` marks these.
"""

import polars as pl

from flame.analysis.availability import available
from flame.analysis.run_metrics import LearningRun
from flame.core.time import SECOND

SCHEMA = {"trainer": pl.String(), "begin_ns": pl.Int64(), "end_ns": pl.Int64()}


def sessions(learned: LearningRun) -> pl.DataFrame:
    """Return a row per session: client, begin_s, end_s, length_s, cut, number of assignments, and
    accepted uploads.
    """
    end = learned.end
    rows = [(node, *each) for node, its in available(learned.run, end).items() for each in its]
    held = (
        pl.DataFrame(rows, schema=SCHEMA, orient="row")
        .sort("begin_ns", "trainer")
        .with_row_index("session")
    )
    counts = (
        _assigns(learned, held)
        .group_by("session")
        .agg(assigns=pl.len(), uploads=pl.col("taken").sum())
    )
    table = held.join(counts, on="session", how="left", maintain_order="left")
    return table.select(
        "trainer",
        begin_s=pl.col("begin_ns") / SECOND,
        end_s=pl.col("end_ns") / SECOND,
        length_s=(pl.col("end_ns") - pl.col("begin_ns")) / SECOND,
        cut=(pl.col("begin_ns") == 0) | (pl.col("end_ns") == end),
        assigns=pl.col("assigns").fill_null(0).cast(pl.Int64),
        uploads=pl.col("uploads").fill_null(0).cast(pl.Int64),
    )


def _assigns(learned: LearningRun, held: pl.DataFrame) -> pl.DataFrame:
    """Return the session of each assignment, and whether its upload was accepted."""
    frame = learned.run.telemetry.frame
    taken = frame("accepted").filter("accepted")["id"].unique().to_list()
    assigns = (
        frame("dispatch")
        .select("id", "trainer", "stamp_ns", taken=pl.col("id").is_in(taken))
        .sort("stamp_ns")
    )
    found = assigns.join_asof(
        held, left_on="stamp_ns", right_on="begin_ns", by="trainer", check_sortedness=False
    )
    return found.filter(pl.col("stamp_ns") < pl.col("end_ns"))
