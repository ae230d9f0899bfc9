"""The size of the cycles, and the end of each update."""

from collections.abc import Iterator

import polars as pl

from parity.derived.ledger import AssignmentLedger, ledger_of
from parity.derived.rounds import wrong_cohorts, wrong_stragglers
from parity.derived.schedule import is_scheduled
from parity.evidence import Pair, Run, Window
from parity.rung import INV, Finding, rung
from parity.single import CheckResult, check_each_run


@rung(
    "U4",
    "update_accounting",
    stage=5,
    tier=INV,
    needs="agg_round.cohort agg_round.goal dispatch.id accepted.id",
    reads="intrusion peer scheduled straggler withheld",
    upstream="R1 K6",
)
def update_accounting(pair: Pair, window: Window) -> Finding:
    """Each closed cycle has exactly K accepted updates, and no update is lost or counted twice.

    An update ends once: its cycle closes, or it is refused, dropped or given up. Updates that are
    open when the run ends may stay open. A round may have fewer than K after a deadline or
    dropouts, and more only by updates that were carried over. With a scheduler, each cycle has the
    updates that it chose, and no client that it holds back gets an assignment.
    """
    return check_each_run(pair.runs, check_accounting, "closes and rows")


def check_accounting(run: Run) -> CheckResult:
    """Check the size of each cycle and the end of each update."""
    ledger = run.derived(ledger_of)
    faults = [
        *wrong_cohorts(run),
        *wrong_stragglers(run),
        *ledger.strays,
        *_ends(ledger),
        *_uncounted_updates(ledger, in_order=not is_scheduled(run)),
        *_overdue(run, ledger),
    ]
    waiting = ledger.open.filter(pl.col("accepts") > 0).height
    note = f"ended with {ledger.open.height - waiting} updates out and {waiting} waiting"
    return CheckResult(run.rounds.height + ledger.rows.height, faults, note)


def _ends(ledger: AssignmentLedger) -> Iterator[str]:
    endings = pl.format("{} in cycle {}", "ending", "cycle")
    wrong = ledger.rows.filter((pl.col("ends") > 1) | (pl.col("accepts") > 1)).select(
        "id", "trainer", "ends", "accepts"
    )
    how = (
        ledger.ends.join(wrong, on="id", how="semi", maintain_order="left")
        .group_by("id")
        .agg(how=endings)
        .with_columns(pl.col("how").list.join(", "))
    )
    for key, client, ends, accepts, told_ends in wrong.join(
        how, on="id", how="left", maintain_order="left"
    ).iter_rows():
        if ends > 1:
            yield f"id {key} of `{client}` ended {ends} times: {told_ends}"
        if accepts > 1:
            yield f"id {key} of `{client}` was accepted {accepts} times"


def _uncounted_updates(ledger: AssignmentLedger, *, in_order: bool) -> Iterator[str]:
    """Yield updates that were counted but not accepted, or accepted but not counted.

    in_order: whether updates count in the order of their arrival. A scheduler counts its own.
    """
    last = ledger.rows.filter("closed")["accept_seq"].max() if in_order else None
    overtaken = (
        (pl.col("accepts") > 0)
        & (pl.col("ends") == 0)
        & (pl.col("accept_seq") < (-1 if last is None else last))
    )
    wrong = ledger.rows.filter((pl.col("closed") & (pl.col("accepts") == 0)) | overtaken)
    for key, client, closed, cycle in wrong.select(
        "id", "trainer", "closed", "end_cycle"
    ).iter_rows():
        if closed:
            yield f"id {key} of `{client}` is in cycle {cycle} and was never accepted"
        else:
            yield f"id {key} of `{client}` was accepted and is in no cycle"


def _overdue(run: Run, ledger: AssignmentLedger) -> Iterator[str]:
    """Yield open assignments that a later update overtook (exact tier)."""
    frontier = run.rounds["stamp_ns"].max()
    if run.condition.tier != "exact" or not isinstance(frontier, int):
        return
    lost = ledger.open.filter((pl.col("due_ns") < frontier) & (pl.col("accepts") == 0))
    for key, client, due in lost.select("id", "trainer", "due_ns").iter_rows():
        yield (
            f"id {key} of `{client}`, due at {due / 1e9:.6f}, was lost: the last close is at"
            f" {frontier / 1e9:.6f}"
        )
