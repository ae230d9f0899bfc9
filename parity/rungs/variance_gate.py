"""The variance gate: why it opened, and how the variances differ."""

import numpy as np
import polars as pl

from parity.measures.drift import PER, log_ratio, slope
from parity.measures.exact_comparison import equal_rows, in_order
from parity.measures.statistics import mean
from parity.run_pair import Pair, Window
from parity.rung import DIAG, DIST, Finding, measured, rung, skipped
from parity.rungs.quantities import UNFORCED, commits, no_bins

OFFSET, SLOPE = 0.02, 0.05
"""log(real / sim) from which on it is called an offset, and its slope per 100 cycles from which on
it grows.
"""
NO_DRIFT = "no drift"
REASONS = ("agg_round.reason", "agg_round.committed")


@rung(
    "V2b",
    "variance_drift",
    stage=6,
    tier=DIAG,
    needs="agg_round.variance",
    upstream="V2",
    over="cycles",
    unless=no_bins,
)
def variance_drift(pair: Pair, window: Window) -> Finding:
    """Whether the variances V differ by a constant factor, or more and more.

    A constant factor points to another pool or another sum. A growing one points to rounding, or to
    a model that diverges.

    Tolerance with `--strict`: a log ratio of 0.02, and a slope of 0.05 per 100 cycles.
    """
    real, sim = (
        window.in_cycles(run.rounds).select("cycle", "variance").drop_nulls() for run in pair.runs
    )
    both = real.join(sim.select("cycle", other="variance"), on="cycle", maintain_order="left")
    both = both.filter((pl.col("variance") > 0) & (pl.col("other") > 0))
    if not both.height:
        return skipped("no common cycle has a positive variance in both runs")
    ratio = log_ratio(both["variance"], both["other"])
    offset, growth = float(np.mean(ratio)), slope(ratio)
    label = (
        "the variances drift apart"
        if abs(growth) > SLOPE
        else "the variances differ by a factor"
        if abs(offset) > OFFSET
        else NO_DRIFT
    )
    reason = f"{label}: mean log ratio {offset:+.4f}, {growth:+.4f} per {PER} cycles"
    return Finding(label == NO_DRIFT, reason, effect=abs(offset), tol=OFFSET, n=both.height)


@rung(
    "V4",
    "forced_commits",
    stage=6,
    tier=DIST,
    needs=REASONS,
    upstream="V1",
    over="bins",
    unless=no_bins,
)
def forced_commits(pair: Pair, window: Window) -> Finding:
    """A cap or a plateau forces the same share of the commits, and each reason has the same share.

    A gate that never opens by itself is only a cap.

    Tolerance in the fidelity tier: a difference of 0.05 for each share.
    """
    real, sim = (commits(run, window)["reason"] for run in pair.runs)
    if pair.exact:
        return equal_rows(
            "commits", "commit of bin {number}", in_order(real.to_frame()), in_order(sim.to_frame())
        )
    reasons = sorted({*real, *sim})
    shares = {"forced share": [reason for reason in reasons if reason not in UNFORCED]}
    shares |= {f"share of {reason}": [reason] for reason in reasons}
    return measured(
        *(
            mean(real.is_in(those), sim.is_in(those), 0.05, name=name, aligned=True)
            for name, those in shares.items()
        )
    )
