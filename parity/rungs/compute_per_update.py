"""Computed jobs against accepted updates."""

import polars as pl

from parity.derived.rounds import straggler_ids
from parity.evidence import Pair, Run, Window
from parity.rung import DIST, Finding, failed, passed, rung, skipped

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
