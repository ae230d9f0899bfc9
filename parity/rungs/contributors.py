"""The contributors of each cycle."""

from dataclasses import replace

import polars as pl

from parity.derived.pools import selections
from parity.evidence import Pair, Run, Window
from parity.measures.tables import equal_rows
from parity.rung import DIST, Finding, rung


@rung(
    "P1",
    "contributors",
    stage=6,
    tier=DIST,
    needs="agg_round.cohort",
    reads="selection",
    upstream="S2 U5 L1",
    over="cycles",
)
def contributors(pair: Pair, window: Window) -> Finding:
    """Each cycle has the same set of contributors.

    In the fidelity tier this is enforced only where the order of arrivals can't matter: every
    selection takes the whole pool, every cycle waits for all of it, and the pools are equal.
    """
    finding = equal_rows(
        "contributor sets", "cycle {cycle}", *(_sets(run, window) for run in pair.runs)
    )
    if pair.exact or (
        all(_without_choice(run) for run in pair.runs) and _from_equal_pools(pair, window)
    ):
        return finding
    return replace(
        finding, ok=None, reason=f"{finding.reason} (not enforced: arrivals decide)", detail=()
    )


def _sets(run: Run, window: Window) -> pl.DataFrame:
    clients = pl.col("cohort").list.eval(pl.element().struct.field("trainer")).list.sort()
    return window.in_cycles(run.rounds).select("cycle", clients)


def _from_equal_pools(pair: Pair, window: Window) -> bool:
    """Return whether all selections had the same pools in both runs."""
    real, sim = (
        selections(run, window, "eligible_fp")["eligible_fp"].to_list() for run in pair.runs
    )
    return real == sim


def _without_choice(run: Run) -> bool:
    """Return whether every selection took all eligible clients, and every cycle waited for all."""
    chosen = run.frame("selection", "chosen", "eligible").select(
        whole=pl.col("chosen").list.len() == pl.col("eligible")
    )["whole"]
    return (
        bool(chosen.len())
        and bool(chosen.all())
        and bool((run.rounds["goal"] == run.rounds["concurrency"]).all())
    )
