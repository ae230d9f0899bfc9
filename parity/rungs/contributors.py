"""The contributors of each cycle, and their order."""

from dataclasses import replace
from statistics import fmean

import numpy as np
import polars as pl

from parity.derived.eligible_clients import selections
from parity.measures.exact_comparison import equal_rows
from parity.run_pair import Pair, Run, Window
from parity.rung import DIST, Finding, rung, skipped
from parity.rungs.lags import JITTER_S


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


# ---- The order of the contributors.


TOL = 0.7


@rung(
    "U5",
    "arrival_order",
    stage=5,
    tier=DIST,
    needs="agg_round.cohort dispatch.delay_ns",
    upstream="K3 S34",
    over="cycles",
)
def arrival_order(pair: Pair, window: Window) -> Finding:
    """The contributors of a cycle arrive in the same order.

    Staleness and the bits of a sum depend on the order. Clients that contribute in one run only
    are left out.

    Tolerance in the fidelity tier: a mean rank correlation of 0.7 or more. It is enforced only
    where the modelled durations settle the order, and jitter can't swap two updates.
    """
    real, sim = _common(pair, window)
    if not real.height:
        return skipped("no common cycle has two clients in common")
    if pair.exact:
        return equal_rows("cycles", "cycle {cycle}", real, sim)
    effect = fmean(
        _spearman(*both)
        for both in zip(real["order"].to_list(), sim["order"].to_list(), strict=True)
    )
    n, text = real.height, f"mean rank correlation {effect:.2f}"
    if not all(_is_settled(run, window) for run in pair.runs):
        return Finding(None, f"{text} (not enforced: arrivals decide)", effect, n=n)
    return Finding(effect >= TOL, f"{text} over {n} {pair.word}s", effect, TOL, n)


def _is_settled(run: Run, window: Window) -> bool:
    """Return whether the modelled durations decide the order of each cycle."""
    members = window.in_cycles(run.members)
    delays = run.frame("dispatch", "id", "delay_ns").unique("id")
    lasting = members.join(delays, on="id").sort("cycle", "delay_ns")
    gaps = lasting.select("cycle", gap_s=pl.col("delay_ns").diff().over("cycle") / 1e9).drop_nulls()
    together = members.group_by("cycle").agg(pl.col("dispatched_ns").n_unique())["dispatched_ns"]
    return bool((together == 1).all()) and bool((gaps["gap_s"] > JITTER_S).all())


def _common(pair: Pair, window: Window) -> tuple[pl.DataFrame, pl.DataFrame]:
    """Return the contributors that both runs have in each cycle, in the order of each run.

    Columns: cycle, order. Cycles with fewer than two common contributors are left out.
    """
    key = ["cycle", "trainer"]
    real, sim = (window.in_cycles(run.members).select(key) for run in pair.runs)
    one, two = (
        side.join(other, on=key, how="semi", maintain_order="left")
        .group_by("cycle", maintain_order=True)
        .agg(order="trainer")
        for side, other in ((real, sim), (sim, real))
    )
    several = one.filter(pl.col("order").list.len() > 1)
    return several, several.select("cycle").join(two, on="cycle", maintain_order="left")


def _spearman(real: list[str], sim: list[str]) -> float:
    """Return the rank correlation of two orders of the same clients."""
    places = {node: place for place, node in reversed(list(enumerate(sim)))}
    theirs = pl.Series([places[node] for node in real]).rank()
    return float(np.corrcoef(np.arange(len(real)), theirs.to_numpy())[0, 1])
