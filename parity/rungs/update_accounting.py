"""The size of the cycles, the end of each update, overlapping assignments, and computed jobs."""

from collections.abc import Iterator

import polars as pl

from parity.derived.assignment_ledger import AssignmentLedger, ledger_of
from parity.derived.round_rules import is_scheduled, straggler_ids, wrong_cohorts, wrong_stragglers
from parity.run_pair import Pair, Run, Window
from parity.rung import DIST, INV, Finding, failed, passed, rung, skipped
from parity.single_run_checks import CheckResult, check_each_run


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


# ---- Computed jobs against accepted updates.


TOL = 0.25


@rung(
    "W1",
    "compute_per_update",
    stage=3,
    tier=DIST,
    needs="trainer_round.id dispatch.due_ns agg_round.cohort agg_round.stamp_ns",
    reads="straggler",
    upstream="R1",
    over="cycles",
)
def compute_per_update(pair: Pair, window: Window) -> Finding:
    """The simulation computes no more jobs for each accepted update than the real run.

    A simulation that drops surplus updates can compute three times as much while its cycles look
    equal. Stragglers that the condition drops are left out: whether one finishes before it is
    cancelled depends on the machine.

    Tolerance in the fidelity tier: 25 % more.
    """
    real, sim = (_computes(run, window, pair.follows_order) for run in pair.runs)
    if not all(min(computes, accepts) for computes, accepts, _ in (real, sim)):
        return skipped("one run has no jobs or no accepted updates in the compared part")
    texts = [
        f"{side} {computes} jobs for {accepts} accepted updates"
        for side, (computes, accepts, _) in (("real", real), ("sim", sim))
    ]
    again = f"; {real[2] + sim[2]} repeated after a restart" if real[2] + sim[2] else ""
    effect = (sim[0] / sim[1]) / (real[0] / real[1]) - 1
    wrong = real[:2] != sim[:2] if pair.exact else effect > TOL
    judge, tolerance = (failed if wrong else passed), 0.0 if pair.exact else TOL
    return judge(f"{', '.join(texts)}{again}", effect=effect, tol=tolerance, n=min(real[0], sim[0]))


def _computes(run: Run, window: Window, only_released: bool) -> tuple[int, int, int]:
    """Return the numbers of computations, of accepted updates, and of repeated jobs.

    only_released: leave out updates that never arrived, of which a recorded order knows nothing.
    """
    rounds = window.in_cycles(run.rounds)
    last = rounds["stamp_ns"].max()
    due = (
        run.frame("dispatch", "id", "due_ns").filter(pl.col("due_ns") < last).select("id").unique()
    )
    due = due.filter(~pl.col("id").is_in(list(straggler_ids(run, dropped=True))))
    if only_released:
        due = due.join(run.frame("accepted", "id"), on="id", how="semi")
    jobs = (
        run.frame("trainer_round", "id", "_incarnation")
        .join(due, on="id", how="semi")
        .group_by("id", "_incarnation")
        .len()
    )
    each = jobs.group_by("id").agg(pl.col("len").max(), again=pl.len() - 1)
    return int(each["len"].sum()), int(rounds["cohort"].list.len().sum()), int(each["again"].sum())


# ---- Overlapping assignments.


@rung(
    "R1",
    "single_assignment",
    stage=3,
    tier=INV,
    needs="dispatch.id accepted.id agg_round.cohort",
    reads="intrusion peer straggler",
    upstream="S2",
)
def single_assignment(pair: Pair, window: Window) -> Finding:
    """A client has at most one assignment at a time.

    A slot is held from the dispatch until a cycle closes, or until the update is refused, dropped
    or given up. With `refill: at_arrival` it is held until the update is accepted.
    """
    return check_each_run(pair.runs, check_overlaps, "dispatches")


def check_overlaps(run: Run) -> CheckResult:
    """Check that no client gets an assignment before its previous one has ended."""
    ledger = run.derived(ledger_of)
    faults = [
        f"cycle {row['cycle']}: `{row['trainer']}` got id {row['id']} while id {row['before_id']}"
        f" (of cycle {row['before_cycle']}) was open"
        for row in ledger.successions().filter("overlaps").iter_rows(named=True)
    ]
    return CheckResult(
        ledger.rows.height,
        [*(f"id {twice} was dispatched twice" for twice in ledger.twice), *faults],
    )
