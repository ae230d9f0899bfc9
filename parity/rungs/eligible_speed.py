"""The speed of the eligible clients."""

import numpy as np
import polars as pl

from parity.derived.pools import durations, pools
from parity.evidence import Pair, Run, Window
from parity.measures.statistics import ks
from parity.measures.tables import equal_rows, in_order
from parity.rung import DIST, Finding, measured, rung, skipped


@rung(
    "A2b",
    "eligible_speed",
    stage=2,
    tier=DIST,
    needs="selection.eligible_fp selection.chosen dispatch.trainer accepted.id agg_round.cohort",
    reads="intrusion peer presence scheduled straggler",
    upstream="A1",
    over="cycles",
)
def eligible_speed(pair: Pair, window: Window) -> Finding:
    """At each selection, the eligible clients have the same modelled durations.

    Fast clients come back sooner, so they are eligible more often. A pool of the right size can
    still be too fast or too slow.

    The telemetry has only a fingerprint of the pool. The names follow from the ledger and the
    traces, and count where the fingerprint confirms them. Beyond five million clients times
    selections the rung is skipped.

    Tolerance in the fidelity tier: KS 0.2 of the mean duration in the pool.
    """
    real, sim = (_speeds(run, window) for run in pair.runs)
    common = [
        side.join(other.select("number"), on="number", how="semi")
        for side, other in ((real, sim), (sim, real))
    ]
    if not common[0].height:
        return skipped(
            "no selection has a pool that is known in both runs: there are too many clients, or"
            " the ledger doesn't explain the pools"
        )
    if pair.exact:
        return equal_rows("selections", "selection {number}", *common)
    return measured(ks(real["delays"].list.mean(), sim["delays"].list.mean(), 0.2))


def _speeds(run: Run, window: Window) -> pl.DataFrame:
    """Return the modelled durations of the eligible clients at each selection: number, delays.

    Selections without eligible clients, or with uncertain names, are left out.
    """
    known, eligible = run.derived(durations), pools(run, window)
    numbered = in_order(eligible.table)
    sure = numbered.select(
        (pl.col("size") > 0) & (pl.col("fingerprint") == pl.col("written")).fill_null(False)
    ).to_series()
    delays = np.array([known.get(node, np.nan) for node in eligible.nodes])
    by_speed = np.argsort(delays, kind="stable")
    of_whom, who = np.nonzero(eligible.free[sure.to_numpy()][:, by_speed])
    each = pl.DataFrame(
        {"number": numbered.filter(sure)["number"].gather(of_whom), "delays": delays[by_speed][who]}
    )
    listed = each.filter(pl.col("delays").is_not_nan())  # a large run lists only those that worked
    return listed.group_by("number", maintain_order=True).agg("delays")
