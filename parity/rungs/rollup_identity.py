"""The sums and means that the portal shows."""

from math import isclose

import polars as pl

from flame.core.rng import derive
from flame.telemetry.metric_tree import Metrics, roll_up, tiers_of
from parity.run_pair import Pair, Run, Window
from parity.rung import INV, Finding, rung
from parity.single_run_checks import CheckResult, check_each_run

SAMPLED = 40
"""Cycles whose means are computed twice."""
MEANS, SUMS = ("loss", "staleness"), ("samples", "passes")


@rung(
    "Ru",
    "rollup_identity",
    stage=8,
    tier=INV,
    needs="accepted.id accepted.accepted accepted.trainer agg_round.accepts run_meta.nodes",
    reads="trainer_round",
    upstream="U4 U2",
    over="cycles",
)
def rollup_identity(pair: Pair, window: Window) -> Finding:
    """What clients report adds up, however they are grouped.

    The accepted updates of all clients give the server's own count after every cycle. Sums and
    means of groups of clients give those of all clients, also if some didn't report a value. The
    portal shows these numbers.
    """
    return check_each_run(pair.runs, check_sums, "cycles")


def check_sums(run: Run) -> CheckResult:
    """Check the counts of all cycles, and the means of some."""
    rounds = run.rounds.select("cycle", "accepts").drop_nulls()
    counts = run.accepts().group_by("cycle").len().sort("cycle")
    joined = rounds.join(counts, on="cycle", how="left").with_columns(
        counted=pl.col("len").fill_null(0).cum_sum()
    )
    faults = [
        f"cycle {cycle}: the clients' updates are {counted}, the server counts {accepts}"
        for cycle, accepts, _, counted in joined.filter(
            pl.col("accepts") != pl.col("counted")
        ).iter_rows()
    ]
    return CheckResult(rounds.height, [*faults, *_grouped(run, rounds["cycle"].to_list())])


def _grouped(run: Run, cycles: list[int]) -> list[str]:
    """Compare the metrics of groups with those of all clients, with values left out at random."""
    chosen = cycles[:: max(1, len(cycles) // SAMPLED)]
    work = run.frame("trainer_round", "id", *SUMS).unique("id")
    updates = run.accepts("id", "trainer", *MEANS).filter(pl.col("cycle").is_in(chosen))
    tiers = tiers_of(run.dir.delays)
    found: dict[int, dict[str, list[Metrics]]] = {}
    for row in updates.join(work, on="id", how="left").iter_rows(named=True):
        left_out = derive(run.condition.seed, "rollup", row["id"])
        metrics = {
            name: (float(row[name]), float(row["samples"] or 1))
            for place, name in enumerate(MEANS + SUMS)
            if row[name] is not None and left_out >> place & 1
        }
        groups = found.setdefault(row["cycle"], {})
        groups.setdefault(tiers.get(row["trainer"], ""), []).append(metrics)
    return [
        f"cycle {cycle}: groups of clients and all clients have different means"
        for cycle, groups in found.items()
        if not _are_equal(
            roll_up(map(roll_up, groups.values())),
            roll_up(metrics for group in groups.values() for metrics in group),
        )
    ]


def _are_equal(one: Metrics, other: Metrics) -> bool:
    return one.keys() == other.keys() and all(
        isclose(one[key][0], other[key][0], rel_tol=1e-9, abs_tol=1e-9) for key in one
    )
