"""The rungs that compare one quantity, as a table.

`parity.rungs.quantity_rung` explains the fields and turns each entry into a rung.
"""

from functools import partial

import polars as pl

from parity.derived.availability import STATES, composition, without_absences
from parity.derived.durations import advances
from parity.derived.eligible_clients import selections
from parity.measures.drift import drift
from parity.measures.exact_comparison import in_order
from parity.measures.statistics import ks, mean, variation
from parity.rung import DIAG, PHYSICAL
from parity.rungs import quantities
from parity.rungs.lags import LATENESS_TOL_S
from parity.rungs.quantity_rung import Rows, Statistic, comparison

BIN = "bin {bin} of lap {round}"


def closes(*columns: str) -> Rows:
    """Return these columns of each common cycle."""
    return lambda run, window: window.in_cycles(run.rounds).select("cycle", *columns)


def selected_columns(*columns: str) -> Rows:
    """Return these columns of each selection, and its number."""
    return lambda run, window: in_order(selections(run, window, *columns))


def accepted_columns(*columns: str) -> Rows:
    """Return these columns of each accepted update."""
    return lambda run, window: window.in_cycles(run.accepts("id", *columns)).select("id", *columns)


# fmt: off
COMPARISONS = (
    comparison(
        id="K3b", name="mean_cycle_duration", stage=1, domain=PHYSICAL, upstream="P3 K1",
        says="On average, a cycle takes as long on the real clock as on the virtual clock.",
        why="A real run also spends time on transport and aggregation, or on a machine that can't "
            "keep up. The simulation doesn't.",
        needs="agg_round.clock agg_round.cohort dispatch.delay_ns", rows=advances,
        by=(Statistic(mean, "advance_s", 0.10, "mean advance", relative=True, aligned=True),),
    ),
    comparison(
        id="K3", name="cycle_durations", stage=1, domain=PHYSICAL, upstream="K3b",
        says="The durations of the cycles have the same distribution on the real clock and on the "
            "virtual clock.",
        why="Long cycles can make up for short ones, so that the means agree and the cycles "
            "don't. Durations within 0.25 s count as equal, "
            "because the real clock has jitter.",
        needs="agg_round.clock agg_round.cohort dispatch.delay_ns", rows=advances,
        by=(
            Statistic(partial(ks, slack=LATENESS_TOL_S), "advance_s", 0.2, aligned=True),
            Statistic(mean, "advance_s", 0.15, "mean advance", relative=True, aligned=True),
        ),
    ),
    comparison(
        id="A1", name="availability_shares", stage=2, unless=without_absences,
        says="At each close, both runs have the same shares of clients that can train, that can "
            "only evaluate, and that are away.",
        why="A run that is faster or slower than its twin meets other clients at the same "
            "progress. The states are those of the traces, and of a rule.",
        needs="agg_round.stamp_ns", rows=composition, what="closes", place="close of cycle {cycle}",
        by=tuple(
            Statistic(mean, state, 0.20, f"share of {state}", aligned=True) for state in STATES
        ),
    ),
    comparison(
        id="A2", name="eligibility", stage=2, upstream="A1",
        says="At each selection, both runs have the same number of joined clients, and of "
            "eligible clients.",
        why="Selectors can only agree when they choose from the same pool. `selection_size` "
            "compares who is in it.",
        needs="selection.candidates selection.eligible",
        rows=selected_columns("candidates", "eligible"),
        what="selections", place="selection {number} (cycle {cycle})",
        by=tuple(
            Statistic(ks, column, 0.2, f"KS of {column}") for column in ("candidates", "eligible")
        ),
    ),
    comparison(
        id="S34", name="selection_size", stage=3, upstream="A2",
        unless=quantities.concurrency_exceeded,
        says="Both runs choose the same number of clients, and no dispatch exceeds the "
            "concurrency C.",
        why="Selection is the first decision of a cycle. In the exact tier the pool, the choice, "
            "the slots, K and C must be equal.",
        needs="selection.chosen selection.in_flight dispatch.in_flight",
        rows=selected_columns(
            "chosen", "eligible", "candidates", "in_flight", "pending", "concurrency", "goal",
            "policy", "eligible_fp",
        ),
        what="selections", place="selection {number} (cycle {cycle})",
        sample=lambda run, window: (
            selections(run, window, "chosen", "in_flight").with_columns(pl.col("chosen").list.len())
        ),
        by=(
            Statistic(mean, "chosen", 0.05, "mean chosen", relative=True),
            Statistic(mean, "in_flight", 0.15, "mean in flight", relative=True),
        ),
    ),
    comparison(
        id="Sr", name="held_slots", stage=3, upstream="S34",
        says="Both runs hold the same number of slots after each close.",
        why="A slot that is freed too early lets the simulation run with another concurrency than "
            "the condition asks for.",
        needs="agg_round.in_flight", rows=closes("in_flight"), what="closes",
        place="close of cycle {cycle}",
        by=(Statistic(mean, "in_flight", 0.3, "mean in flight", relative=True),),
    ),
    comparison(
        id="A2c", name="selection_bias", stage=3, upstream="A2b",
        says="Both runs choose clients with the same modelled durations.",
        why="Where the pools are equally fast and the choices aren't, the selector is biased. It "
            "may see different utilities in each run.",
        needs="selection.chosen", rows=quantities.speeds_of_chosen, what="selections",
        place="selection {number}",
        by=(Statistic(ks, "delays", 0.2),),
    ),
    comparison(
        id="Sd", name="slowness_penalty", stage=3, upstream="A2b", unless=quantities.without_scores,
        says="In both runs, the same share of selections includes a client that is penalised for "
            "being slow.",
        why="The preferred duration follows the utilities. When it runs away, the selector takes "
            "everybody, or only the fast.",
        needs="selection.scores", rows=quantities.penalised_counts, what="selections",
        place="selection {selection}",
        sample=lambda run, window: (
            quantities.penalised_counts(run, window).with_columns(pl.col("penalty") > 0)
        ),
        by=(Statistic(mean, "penalty", 0.2, "share of selections that penalise"),),
    ),
    comparison(
        id="S2", name="participation", stage=3, upstream="S34 A2c",
        says="Fast, middle and slow clients contribute the same shares of the accepted updates.",
        why="This decides whose data shape the model. In the exact tier each client must "
            "contribute the same number.",
        needs="agg_round.cohort", rows=quantities.contributions, what="clients",
        place="{trainer}", sample=quantities.speed_classes,
        by=(Statistic(variation, "speed", 0.15, "TVD of speed classes"),),
    ),
    comparison(
        id="DK3", name="eligible_per_cycle", stage=3, upstream="A1",
        says="At the first selection of each cycle, both runs have the same number of eligible "
            "clients.",
        why="A policy that adapts K and C to the number of available clients decides by this "
            "number.",
        needs="selection.eligible", rows=quantities.pool_at_opening,
        by=(Statistic(ks, "eligible", 0.2),),
    ),
    comparison(
        id="U3", name="staleness", stage=6, upstream="K3 U5 L1",
        unless=quantities.negative_staleness,
        says="Accepted updates have the same staleness, and none is negative.",
        why="Rates and refusals depend on staleness. Refused updates are left out.",
        needs="accepted.staleness", rows=accepted_columns("staleness"), what="accepted updates",
        place="id {id}",
        by=(Statistic(ks, "staleness", 0.2), Statistic(mean, "staleness", 1.0, "mean staleness")),
    ),
    comparison(
        id="V1", name="cycles_per_bin", stage=6, upstream="U5 R1 L1", over="bins",
        unless=quantities.no_bins,
        says="Each bin takes the same number of cycles before it commits.",
        why="One iteration more or less shifts everything after it.",
        needs="agg_round.bin agg_round.committed", rows=quantities.iterations, what="bins",
        place=BIN,
        by=(
            Statistic(ks, "closes", 0.2, aligned=True),
            Statistic(mean, "closes", 0.15, "mean iterations", relative=True, aligned=True),
        ),
    ),
    comparison(
        id="V1c", name="cycles_per_bin_drift", stage=6, upstream="V1", over="bins",
        unless=quantities.no_bins,
        says="The number of cycles per bin doesn't drift apart over the run.",
        why="The means of a run can agree while the two runs slowly part. A slope needs at least "
            "10 bins.",
        needs="agg_round.bin agg_round.committed", what="bins", place=BIN,
        sample=quantities.iterations,
        rows=lambda run, window: (
            quantities.iterations(run, window).with_columns(pl.col("closes").cum_sum())
        ),
        by=(Statistic(drift, "closes", 0.05, "slope per 100 bins"),),
    ),
    comparison(
        id="V2", name="variance", stage=6, upstream="V1", unless=quantities.no_bins,
        says="The variance V of the pooled updates is the same at each close.",
        why="The variance gate decides by V. Differences of the arithmetic show here first, down "
            "to the last bit.",
        needs="agg_round.variance", rows=closes("variance"),
        sample=lambda run, window: window.in_bins(run, run.rounds).select("cycle", "variance"),
        by=(Statistic(ks, "variance", 0.2), Statistic(mean, "variance", 0.02, "mean V")),
    ),
    comparison(
        id="V3", name="pool_size", stage=6, tier=DIAG, upstream="V1", unless=quantities.no_bins,
        says="The size of the pool at each close.",
        why="V falls as the pool grows. Where V differs and the pool doesn't, the updates differ.",
        needs="agg_round.pool", rows=closes("pool"),
        by=(Statistic(ks, "pool", 0.2),),
    ),
    comparison(
        id="V5", name="variance_gate", stage=6, upstream="V1 V2", over="bins",
        unless=quantities.without_gate,
        says="The variance gate opens equally often. Forced commits are left out.",
        why="A gate that opens more often makes smaller pools and noisier steps. Each bin has the "
            "same weight.",
        needs="agg_round.reason agg_round.threshold", what="closes",
        rows=lambda run, window: quantities.passes(run, window).drop_nulls().drop("nth_bin"),
        sample=lambda run, window: (
            quantities.passes(run, window)
            .group_by("nth_bin").agg(pl.col("passed").mean()).sort("nth_bin")
        ),
        by=(Statistic(mean, "passed", 0.05, "pass ratio", aligned=True),),
    ),
    comparison(
        id="DK1", name="aggregation_goal", stage=6, upstream="V5", unless=quantities.no_bins,
        says="The number of updates K is the same at each close.",
        why="Where K follows the variance, a small difference of V changes the size of the cycles.",
        needs="agg_round.goal", rows=closes("goal"),
        by=(Statistic(ks, "goal", 0.2, "KS of K", setting=True),),
    ),
    comparison(
        id="DK2", name="concurrency", stage=6, upstream="V5",
        says="The concurrency C is the same at each close.",
        why="C bounds how many clients are in flight, and so affects staleness and the order of "
            "arrivals.",
        needs="agg_round.concurrency", rows=closes("concurrency"),
        by=(Statistic(ks, "concurrency", 0.2, "KS of C", setting=True),),
    ),
    comparison(
        id="F13", name="utility", stage=7, upstream="S2 U3 L1",
        says="Accepted updates have the same statistical utility.",
        why="Utility-guided selectors and rates depend on it.",
        needs="accepted.utility", rows=accepted_columns("utility"), what="accepted updates",
        place="id {id}",
        by=(Statistic(ks, "utility", 0.2),),
    ),
    comparison(
        id="G1", name="grad_norm", stage=7, upstream="S34 L1", over="bins",
        says="The aggregate of each round has the same norm.",
        why="Most of a forward gradient is noise, and its norm shows how much was averaged away. "
            "The server optimizer comes later.",
        needs="agg_round.grad_norm", what="commits", place="commit of cycle {cycle}",
        rows=lambda run, window: (
            quantities.commits(run, window).select("cycle", "grad_norm").drop_nulls()
        ),
        by=(Statistic(ks, "grad_norm", 0.2),),
    ),
    comparison(
        id="G2", name="updates_per_commit", stage=7, upstream="V1 DK1", over="bins",
        says="Each round averages the same number of updates.",
        why="The variance of a step falls with the number of updates in it.",
        needs="agg_round.pool agg_round.committed", what="commits", place="commit of bin {number}",
        rows=lambda run, window: in_order(quantities.commits(run, window).select("pool")),
        by=(
            Statistic(ks, "pool", 0.2, aligned=True, setting=True),
            Statistic(mean, "pool", 0.15, "mean pool", relative=True, aligned=True, setting=True),
        ),
    ),
    comparison(
        id="G3", name="update_weights", stage=7, upstream="U3 L1",
        says="Accepted updates have the same weight, and the align gate lowers the same share of "
            "the weights.",
        why="The weight combines staleness, utility and direction. In the exact tier each of "
            "these parts must be equal.",
        needs="accepted.rate", rows=accepted_columns("rate", "parts", "gated"), what="weights",
        place="id {id}",
        by=(
            Statistic(ks, "rate", 0.2, "KS of weights"),
            Statistic(mean, "gated", 0.05, "gated share", setting=True),
        ),
    ),
)
