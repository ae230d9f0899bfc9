"""The stamps of updates against those of their assigns."""

from collections.abc import Iterator
from typing import Any

import polars as pl

from parity.run_pair import Pair, Run, Window
from parity.rung import INV, Finding, rung
from parity.single_run_checks import CheckResult, check_each_run

Plain = dict[str, Any]

OWN = ":own"
"""Suffix of the columns of the assignment, beside those of the update."""


@rung(
    "K6",
    "stamps",
    stage=4,
    tier=INV,
    needs=(
        "dispatch.stamp_ns dispatch.due_ns dispatch.delay_ns accepted.interval_ns agg_round.cohort"
    ),
    reads="settled task_send withheld",
    upstream="K10",
)
def stamps(pair: Pair, window: Window) -> Finding:
    """Each update repeats the id and the stamp of its assign, and counts at its due.

    The due is the stamp of the dispatch plus the modelled duration, or later where the update is
    withheld. Order, staleness and budgets all follow from it. In the fidelity tier an update counts
    at its arrival, which is never before its due. One that is settled counts at its true due, or
    with the update before it.
    """
    return check_each_run(pair.runs, check_stamps, "stamps")


def check_stamps(run: Run) -> CheckResult:
    """Check that the stamps of updates follow from their assignments."""
    assigns = (
        run.frame("dispatch", "_seq", "id", "trainer", "stamp_ns", "delay_ns", "due_ns")
        .sort("_seq")
        .drop("_seq")
    )
    assigns = assigns.unique("id", keep="last", maintain_order=True)
    assigns = assigns.join(_settled_stamps(run), on="id", how="left", maintain_order="left")
    assigns = assigns.with_columns(counts_ns=pl.coalesce("counts_ns", "due_ns"))
    echoes, exact = list(_echoes(run)), run.condition.tier == "exact"
    faults = [
        f"id {row['id']}: {fault}" for row in _suspects(run, assigns) if (fault := _due_fault(row))
    ]
    for frame in echoes:
        faults += [
            f"{row['where']}, id {row['id']}: {wrong}"
            for row in _strangers(frame, assigns, exact)
            if (wrong := _wrong(row, exact))
        ]
    return CheckResult(assigns.height + sum(frame.height for frame in echoes), faults)


def _settled_stamps(run: Run) -> pl.DataFrame:
    """Return id and `counts_ns` of the updates that count by what their jobs have done."""
    released = run.frame("accepted", "_seq", "id", "interval_ns").sort("_seq")
    before = released.select("id", before_ns=pl.col("interval_ns").list.last().shift())
    settled = run.frame("settled", "id", "due_ns").join(before, on="id").unique("id")
    return settled.select("id", counts_ns=pl.max_horizontal("due_ns", "before_ns"))


def _suspects(run: Run, assigns: pl.DataFrame) -> Iterator[Plain]:
    """Yield the assignments whose due isn't stamp + D, and those that were withheld."""
    withheld = (
        run.frame("withheld")
        .select("id", "done_ns", held_ns="due_ns")
        .unique("id", keep="last")
        .with_columns(held=pl.lit(True))
    )
    rows = assigns.join(withheld, on="id", how="left", maintain_order="left")
    return rows.filter(
        pl.col("held") | (pl.col("due_ns").ne_missing(pl.col("stamp_ns") + pl.col("delay_ns")))
    ).iter_rows(named=True)


def _due_fault(row: Plain) -> str | None:
    """Return what is wrong with a due, or None.

    It must be stamp + D, or later if the update was withheld.
    """
    done, due = row["stamp_ns"] + row["delay_ns"], row["due_ns"]
    if row["held"] is None:
        return "due is not stamp + D" if due != done else None
    if (row["done_ns"], row["held_ns"]) != (done, due) or due <= done:
        return f"withheld from {_s(row['done_ns'])} to {_s(row['held_ns'])}, due at {_s(due)}"
    return None


def _echoes(run: Run) -> Iterator[pl.DataFrame]:
    """Yield all records that repeat the id of an assignment.

    Columns: where, id, client, and, if they have them, dispatched, stamp and due.
    """
    interval = pl.col("interval_ns")
    cycle = pl.format("cycle {}", pl.col("cycle").cast(pl.String).fill_null("None"))
    accepted = run.frame(
        "accepted", "_seq", "cycle", "id", "trainer", "interval_ns", "due_ns"
    ).sort("_seq")
    bounds = {
        "dispatched": interval.list.get(0, null_on_oob=True),
        "stamp": interval.list.get(1, null_on_oob=True),
    }
    yield accepted.select("id", "trainer", cycle.alias("where"), due="due_ns", **bounds)
    yield run.frame("task_send", "id", "trainer", "stamp_ns").select(
        "id", "trainer", pl.lit("task_send").alias("where"), due="stamp_ns"
    )
    member = {"dispatched": "dispatched_ns", "stamp": "stamp_ns"}
    yield run.members.select(
        "id", "trainer", pl.format("cohort of cycle {}", "cycle").alias("where"), **member
    )


def _strangers(echoes: pl.DataFrame, assigns: pl.DataFrame, exact: bool) -> Iterator[Plain]:
    """Yield the records that contradict their assignment, with its columns (ending in `:own`).

    `known` is null if there is no such assignment.
    """
    own = assigns.select(
        "id", pl.col("trainer", "stamp_ns", "due_ns", "counts_ns").name.suffix(OWN)
    ).with_columns(known=pl.lit(True))
    both = echoes.join(own, on="id", how="left", maintain_order="left")
    due, counts = pl.col(f"due_ns{OWN}"), pl.col(f"counts_ns{OWN}")
    wrong = [pl.col("known").is_null(), pl.col("trainer").ne_missing(pl.col(f"trainer{OWN}"))]
    if "dispatched" in echoes.columns:
        stamp = pl.col("stamp")
        wrong += [
            pl.col("dispatched").ne_missing(pl.col(f"stamp_ns{OWN}")),
            stamp.is_not_null() & (stamp != counts if exact else stamp < due),
        ]
    if "due" in echoes.columns:
        wrong.append(pl.col("due").ne_missing(due))
    return both.filter(pl.any_horizontal(wrong)).iter_rows(named=True)


def _wrong(echo: Plain, exact: bool) -> str | None:
    """Return the contradiction in words."""
    if not echo["known"]:
        return "was never dispatched"
    client, begun, due = (echo[name + OWN] for name in ("trainer", "stamp_ns", "due_ns"))
    if echo["trainer"] != client:
        return f"is `{client}`'s, not `{echo['trainer']}`'s"
    if echo.get("dispatched", begun) != begun:
        return f"dispatched at {_s(begun)}, echoed {_s(echo['dispatched'])}"
    if echo.get("due", due) != due:
        return f"due at {_s(due)}, echoed {_s(echo['due'])}"
    stamp, due = echo.get("stamp"), echo["counts_ns" + OWN]
    if stamp is not None and (stamp != due if exact else stamp < due):
        return f"stamp {_s(stamp)} is {'not' if exact else 'before'} its due {_s(due)}"
    return None


def _s(ns: int | None) -> str:
    return "-" if ns is None else f"{ns / 1e9:.6f}"
