"""The ledger: all assignments of one run, and how each ended.

An assignment begins with a dispatch. It must end exactly once, in one of four ways:

- *close*: the cycle that contains its update closes.
- *reject*: the server refuses its update.
- *drop*: it is cancelled, as that of a straggler or a dropout.
- *void*: an intrusion cancels it, or its client leaves as planned.

`seq` numbers the server's records in the order in which they were written. It decides what came
first, even between records with equal stamps.
"""

from dataclasses import dataclass

import numpy as np
import polars as pl

from flame.config.rounds import frees_client_at_arrival
from parity.run_pair import Run

ROW = {
    "id": "id",
    "trainer": "trainer",
    "_seq": "seq",
    "cycle": "cycle",
    "stamp_ns": "stamp_ns",
    "due_ns": "due_ns",
}
"""Columns of a dispatch record, and their names in the ledger."""

NEVER = 1 << 62
"""A `seq` greater than any other."""


@dataclass(frozen=True, slots=True)
class AssignmentLedger:
    """All assignments of a run, and records that match none.

    rows: one row for each assignment, with these columns beside those of `ROW`:
        accepts, accept_seq: how often its update was accepted, and when first.
        ends, end_seq: how often it ended (more than once is a fault), and when first.
        end_cycle, closed: the cycle in which it ended, and whether a closed cycle contains it.
        free_seq: when its client could be free again, null if never. An accepted update occupies
            its client at least until the next close, unless slots are refilled at arrival.
    ends: one row for each end of an assignment: id, ending (close, reject, drop, void), seq, cycle.
    twice: the id of each repeated dispatch.
    strays: messages about releases and ends of assignments that were never dispatched.
    """

    rows: pl.DataFrame
    ends: pl.DataFrame
    twice: list[int]
    strays: list[str]

    @property
    def open(self) -> pl.DataFrame:
        """The assignments that never ended."""
        return self.rows.filter(pl.col("ends") == 0)

    def successions(self) -> pl.DataFrame:
        """Return `rows`, each with the previous assignment of the same client.

        before_id, before_cycle: that assignment; null for a client's first one.
        overlaps: whether it was still open at this dispatch.
        """
        before = {
            f"before_{name}": pl.col(name).shift(1).over("trainer")
            for name in ("id", "cycle", "free_seq")
        }
        rows = self.rows.sort("seq", maintain_order=True).with_columns(**before)
        busy = pl.col("before_id").is_not_null() & (
            pl.col("before_free_seq").fill_null(NEVER) > pl.col("seq")
        )
        return rows.with_columns(overlaps=busy)


def ledger_of(run: Run) -> AssignmentLedger:
    """Return the ledger of `run`. Cached."""
    assigns = run.frame("dispatch", *ROW).sort("_seq").rename(ROW)
    dispatched = assigns.unique("id", keep="first", maintain_order=True)
    releases = run.frame("accepted", "id", "_seq", "cycle", "accepted")
    ends = _ends(run, releases)
    taken = (
        releases.filter("accepted")
        .group_by("id")
        .agg(accepts=pl.len(), accept_seq=pl.first("_seq"))
    )
    rows = dispatched.join(taken, on="id", how="left", maintain_order="left").with_columns(
        pl.col("accepts").fill_null(0)
    )
    known = ends.join(dispatched, on="id", how="semi", maintain_order="left")
    known = pl.concat([known, _departures(run, rows, known)])
    rows = _with_endings(rows, known)
    rows = rows.with_columns(free_seq=_free(run, rows))
    twice = assigns.filter(~pl.col("id").is_first_distinct())["id"].to_list()
    return AssignmentLedger(rows, known, twice, _strays(dispatched, releases, ends))


def _ends(run: Run, releases: pl.DataFrame) -> pl.DataFrame:
    """Return all recorded ends, also those of unknown assignments: id, ending, seq, cycle."""
    voided = run.frame("intrusion", "voided", "_seq", "cycle").rename({"voided": "id"})
    by_ending = {
        "reject": releases.filter(~pl.col("accepted")),
        "close": run.members,
        "drop": run.frame("straggler", "id", "_seq", "cycle", "dropped").filter("dropped"),
        "void": voided.filter(pl.col("id").list.len() > 0).explode("id"),
    }
    return pl.concat(
        frame.select("id", ending=pl.lit(ending), seq="_seq", cycle="cycle")
        for ending, frame in by_ending.items()
    )


def _departures(run: Run, rows: pl.DataFrame, ends: pl.DataFrame) -> pl.DataFrame:
    """Return the assignments that end because their client leaves as planned.

    An update that was accepted before stays valid.
    """
    left = (
        run.frame("peer", "node", "_seq", "up", "planned")
        .filter(~pl.col("up") & pl.col("planned"))
        .with_row_index("turn")
    )
    held = rows.filter(pl.col("accepts") == 0).join(ends, on="id", how="anti")
    gone = held.join(left.select("turn", at="_seq", trainer="node"), on="trainer").filter(
        pl.col("seq") < pl.col("at")
    )
    first = gone.sort("turn", maintain_order=True).unique("id", keep="first", maintain_order=True)
    return first.select("id", pl.lit("void").alias("ending"), seq="at", cycle="cycle")


def _with_endings(rows: pl.DataFrame, ends: pl.DataFrame) -> pl.DataFrame:
    each = ends.group_by("id").agg(
        ends=pl.len(),
        end_seq=pl.col("seq").min(),
        end_cycle=pl.col("cycle").first(),
        closed=(pl.col("ending") == "close").any(),
    )
    joined = rows.join(each, on="id", how="left", maintain_order="left")
    return joined.with_columns(pl.col("ends").fill_null(0), pl.col("closed").fill_null(False))


def _free(run: Run, rows: pl.DataFrame) -> pl.Series:
    if frees_client_at_arrival(run.condition):
        return rows["accept_seq"].fill_null(rows["end_seq"])
    closes = run.rounds["_seq"].sort().to_numpy()
    after = np.searchsorted(closes, rows["accept_seq"].fill_null(NEVER).to_numpy(), side="right")
    next_close = pl.Series(np.append(closes, NEVER)[after], dtype=pl.Int64)
    free = pl.select(
        pl.when(rows["accepts"] > 0).then(next_close).otherwise(rows["end_seq"])
    ).to_series()
    return free.replace(NEVER, None)


def _strays(dispatched: pl.DataFrame, releases: pl.DataFrame, ends: pl.DataFrame) -> list[str]:
    named = releases.with_columns(ending=pl.lit("release"))
    unknown = (
        one.join(dispatched, on="id", how="anti", maintain_order="left")
        for one in (named, ends.filter(pl.col("ending") != "reject"))
    )
    return [
        f"cycle {cycle}: {ending} of id {key}, which was never dispatched"
        for frame in unknown
        for cycle, ending, key in frame.select("cycle", "ending", "id").iter_rows()
    ]
