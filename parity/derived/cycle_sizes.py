"""The goal K and the concurrency C of each cycle. A policy may change them between cycles."""

import polars as pl

from flame.config import Condition
from flame.policies.plugins import UnloadedPolicy
from flame.policies.select import CohortRule, WithReplacement
from flame.policies.sizes import Sizes
from parity.derived.policy_changes import condition_in, conditions_of
from parity.run_pair import Run
from parity.single_run_checks import CheckResult

KINDS = ("selection", "agg_round")
"""Kinds of records that contain K and C."""


def sizes_of(run: Run) -> pl.DataFrame:
    """Return K and C of each cycle, as each kind of record has them.

    Columns: cycle, goal (K), concurrency (C), kind.
    """
    said = [
        run.frame(kind, "cycle", "goal", "concurrency").with_columns(kind=pl.lit(kind))
        for kind in KINDS
    ]
    return (
        pl.concat(said).drop_nulls().unique(maintain_order=True).sort("cycle", maintain_order=True)
    )


def _allowed_sizes(run: Run) -> dict[int, set[Sizes] | None]:
    """Return what K and C may be, by the cycle from which that holds. None if only the user's code
    could say.
    """
    return {
        start: None if isinstance(condition.sizes, UnloadedPolicy) else {*condition.possible_sizes}
        for start, condition in run.derived(conditions_of).items()
    }


def _is_of_cohort(condition: Condition, goal: int, concurrency: int, held: int | None) -> bool:
    """Whether a selector that draws its own cohorts can have given a cycle these sizes.

    K is then the size of the cohort. C also has the slots that were in use when it was drawn, as by
    the replacement of an abandoned client who has answered after all.

    held: the number of these slots; None if it isn't recorded.
    """
    if condition.loop != "sync" or not isinstance(condition.select, CohortRule | UnloadedPolicy):
        return False
    largest = (
        condition.buffer_size if isinstance(condition.select, WithReplacement) else concurrency
    )
    has_slots = goal <= concurrency <= condition.clients and held in (None, concurrency - goal)
    return 1 <= goal <= largest and has_slots


def over_concurrency(run: Run) -> list[str]:
    """Return a message for each dispatch that exceeds the C of its cycle.

    If the C of a cycle isn't recorded, the largest C of the condition is the limit.
    """
    policies = sizes_of(run).unique("cycle", keep="first").select("cycle", limit="concurrency")
    known = [sizes for each in run.derived(_allowed_sizes).values() for sizes in each or ()]
    most = max((sizes.concurrency for sizes in known), default=run.condition.clients)
    rows = (
        run.frame("dispatch", "_seq", "id", "cycle", "in_flight")
        .join(policies, on="cycle", how="left")
        .with_columns(pl.col("limit").fill_null(most))
    )
    over = (
        rows.filter(pl.col("in_flight") > pl.col("limit"))
        .sort("_seq")
        .select("id", "cycle", "in_flight", "limit")
    )
    return [
        f"id {key} (cycle {cycle}): {count} in flight, C = {limit}"
        for key, cycle, count, limit in over.iter_rows()
    ]


def check_sizes(run: Run) -> CheckResult:
    """Check that K and C are constant within a cycle, and that the condition allows them."""
    said, allowed = sizes_of(run), run.derived(_allowed_sizes)
    opening = run.frame("selection", "_seq", "cycle", "in_flight").sort("_seq")
    held = dict(opening.unique("cycle", keep="first").select("cycle", "in_flight").iter_rows())
    faults, of_cycle = [], dict[int, tuple[int, int]]()
    for cycle, goal, concurrency, kind in said.iter_rows():
        first = of_cycle.setdefault(cycle, (goal, concurrency))
        if first != (goal, concurrency):
            faults.append(
                f"cycle {cycle} has K {first[0]}, C {first[1]}, and K {goal}, C {concurrency} in"
                f" its {kind}"
            )
        now = allowed[max(start for start in allowed if start <= cycle)]
        if now is None or (goal, concurrency) in now:
            continue
        if not _is_of_cohort(condition_in(run, cycle), goal, concurrency, held.get(cycle)):
            faults.append(
                f"cycle {cycle} has K {goal}, C {concurrency}, which its `sizes` don't allow"
            )
    return CheckResult(said.height, faults)
