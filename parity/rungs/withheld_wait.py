"""How long withheld updates wait."""

import polars as pl

from parity.derived.presence import without_traces
from parity.evidence import Pair, Run, Window
from parity.measures.statistics import mean
from parity.rung import DIST, PHYSICAL, Finding, measured, not_applicable, rung
from parity.rungs.lateness import LATENESS_TOL_S

MOST_S = 10.0


@rung(
    "A8",
    "withheld_wait",
    stage=2,
    tier=DIST,
    domain=PHYSICAL,
    needs="task_send.id dispatch.id",
    reads="withheld",
    upstream="A6",
    alone=True,
    unless=without_traces,
)
def withheld_wait(pair: Pair, window: Window) -> Finding:
    """A withheld update is sent when the trace has its client back, by the clock of each run.

    A client that waits on another clock holds its update for minutes, or not at all.

    Tolerance: a mean difference of 10 s of trace time, and at least 0.25 s.
    """
    tolerance = max(LATENESS_TOL_S, MOST_S / pair.condition.availability.time_scale)
    waits = {run.side: _waits(run) for run in pair.runs}
    empty = [side for side, frame in waits.items() if not frame.height]
    if empty:
        return not_applicable(f"{' and '.join(empty)}: no withheld update was sent")
    return measured(
        *(
            mean(
                frame["observed"],
                frame["expected"],
                tolerance,
                name=f"mean wait in {side}",
                aligned=True,
            )
            for side, frame in waits.items()
        )
    )


def _waits(run: Run) -> pl.DataFrame:
    """Return the observed and expected seconds until each withheld update is first sent."""
    sent = run.frame("task_send", "id", "_t_ns").group_by("id").agg(sent_ns=pl.col("_t_ns").min())
    held = (
        run.frame("withheld").sort("_seq").join(sent, on="id", how="inner", maintain_order="left")
    )
    return held.select(
        observed=(pl.col("sent_ns") - pl.col("done_ns")) / 1e9,
        expected=(pl.col("due_ns") - pl.col("done_ns")) / 1e9,
    )
