"""Tables for the comparisons in `quantity_list`, and checks that can replace a comparison."""

import polars as pl

from flame.policies.commit import Variance
from flame.policies.select.oort import Scored
from parity.derived.cycle_sizes import over_concurrency
from parity.derived.eligible_clients import durations, selections
from parity.measures.exact_comparison import in_order, not_equal
from parity.run_pair import Pair, Run, Window
from parity.rung import Finding, not_applicable

KEEP = "keep"
UNFORCED = ("natural", "pool_size", "n_eff", "goal")
"""Reasons of commits that neither a cap nor a plateau forced."""
CLASSES = 3
"""Number of classes into which clients are sorted by speed."""

# ---- selections


def speeds_of_chosen(run: Run, window: Window) -> pl.DataFrame:
    """Return number and delays of each selection: the modelled durations of the chosen clients."""
    delay = (
        pl.element()
        .replace_strict(run.derived(durations), default=None, return_dtype=pl.Float64)
        .drop_nulls()
    )
    return in_order(
        selections(run, window, "chosen").select(delays=pl.col("chosen").list.eval(delay))
    )


def pool_at_opening(run: Run, window: Window) -> pl.DataFrame:
    """Return the number of eligible clients at the first selection of each cycle."""
    return (
        selections(run, window, "eligible")
        .unique("cycle", keep="first", maintain_order=True)
        .select("cycle", "eligible")
    )


def scores(run: Run, window: Window) -> pl.DataFrame:
    """Return each score: selection, client, how, score, utility, uncertainty, penalty."""
    frame = selections(run, window, "scores").select("scores").with_row_index("selection")
    return frame.explode("scores").drop_nulls("scores").unnest("scores")


def penalised_counts(run: Run, window: Window) -> pl.DataFrame:
    """Return how many scored clients have a penalty, for each selection."""
    return (
        scores(run, window)
        .group_by("selection")
        .agg((pl.col("penalty") < 1).sum().cast(pl.Int64))
        .sort("selection")
    )


def contributions(run: Run, window: Window) -> pl.DataFrame:
    """Return how many updates each client contributed: client, count."""
    return window.in_cycles(run.members)["trainer"].value_counts().sort("trainer")


def speed_classes(run: Run, window: Window) -> pl.DataFrame:
    """Return the speed class of each contributed update's client; 0 is the fastest.

    Clients of equal speed share a class.
    """
    delays = run.derived(durations)
    ranks = {delay: rank for rank, delay in reversed(list(enumerate(sorted(delays.values()))))}
    classes = {node: ranks[delay] * CLASSES // len(delays) for node, delay in delays.items()}
    return window.in_cycles(run.members).select(
        speed=pl.col("trainer").replace_strict(classes, default=None, return_dtype=pl.Int64)
    )


# ---- bins


def commits(run: Run, window: Window) -> pl.DataFrame:
    """Return the cycles that committed, within the common bins."""
    return window.in_bins(run, run.rounds).filter("committed")


def iterations(run: Run, window: Window) -> pl.DataFrame:
    """Return how many cycles each common bin took: nth_bin, round, bin, closes.

    nth_bin counts the bins from the start of the run.
    """
    rounds = window.in_bins(run, run.rounds).with_columns(nth_bin=_bin())
    return rounds.group_by("nth_bin", maintain_order=True).agg(
        pl.last("round"), pl.last("bin"), closes=pl.len().cast(pl.Int64)
    )


def passes(run: Run, window: Window) -> pl.DataFrame:
    """Return whether the variance gate opened in each cycle: nth_bin, cycle, passed.

    passed is null if a cap or a plateau forced the commit.
    """
    reason = pl.col("reason")
    passed = pl.when(reason.is_in([*UNFORCED, KEEP])).then(reason != KEEP)
    return window.in_bins(run, run.rounds.with_columns(nth_bin=_bin())).select(
        "nth_bin", "cycle", passed=passed
    )


def _bin() -> pl.Expr:
    """The number of the open bin."""
    return pl.col("committed").cast(pl.Int64).cum_sum().shift(1, fill_value=0)


# ---- checks before a comparison


def no_bins(pair: Pair) -> Finding | None:
    """Return a skip if both runs have one bin per lap and commit in every cycle.

    Federated averaging does.
    """
    for rounds in (run.rounds for run in pair.runs):
        known = rounds.select("bin", "committed").drop_nulls().height == rounds.height
        if rounds.height < 2 or not known or rounds["bin"].max() or not rounds["committed"].all():
            return None
    return not_applicable("each round takes K updates, from all of a client's data")


def without_gate(pair: Pair) -> Finding | None:
    """Return a skip if no variance decides when to commit."""
    if any(isinstance(rule, Variance) for rule in pair.condition.commit):
        return None
    return not_applicable("`commit` has no variance gate")


def without_scores(pair: Pair) -> Finding | None:
    """Return a skip if the selector gives clients no scores."""
    select = pair.condition.select
    if isinstance(select, Scored):
        return None
    return not_applicable(f"`select: {select.type}` gives clients no scores")


def concurrency_exceeded(pair: Pair) -> Finding | None:
    """Return a failure if a dispatch exceeds the concurrency C."""
    over = [f"{run.side} {fault}" for run in pair.runs for fault in over_concurrency(run)]
    return (
        not_equal(f"{len(over)} dispatches over C: {over[0]}", len(over), detail=over[:5])
        if over
        else None
    )


def negative_staleness(pair: Pair) -> Finding | None:
    """Return a failure if the staleness of an update is negative."""
    for run in pair.runs:
        before = run.accepts("id", "staleness").filter(pl.col("staleness") < 0)
        if before.height:
            key, age = before.select("id", "staleness").row(0)
            return not_equal(
                f"{run.side}: {before.height} negative values, first {age} of id {key}",
                before.height,
            )
    return None
