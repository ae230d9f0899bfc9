"""The policies that apply in each cycle of a run, given its `changes`."""

from collections.abc import Callable

import polars as pl

from flame.config import Condition
from flame.config.policy_changes import stored_by_cycle
from parity.run_pair import Run


def conditions_of(run: Run) -> dict[int, Condition]:
    """Return the conditions by the cycle from which they apply, without importing a plug-in."""
    return stored_by_cycle(run.condition)


def condition_in(run: Run, cycle: int) -> Condition:
    """Return the condition that applies in a cycle."""
    conditions = run.derived(conditions_of)
    return conditions[max(start for start in conditions if start <= cycle)]


def in_cycles_where(run: Run, holds: Callable[[Condition], bool]) -> pl.Expr:
    """Return an expression for the records of the cycles of whose condition something holds."""
    found = pl.lit(False)
    for start, condition in run.derived(conditions_of).items():
        found = pl.when(pl.col("cycle") >= start).then(holds(condition)).otherwise(found)
    return found
