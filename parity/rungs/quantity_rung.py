"""Turns a declared comparison of one quantity into a rung.

In the exact tier the quantity must be equal in both runs. In the fidelity tier, statistics compare
it; for physical quantities they do so in both tiers. `parity.rungs.quantity_list` lists the
comparisons.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import polars as pl

from parity.measures.exact_comparison import all_equal, equal_rows, not_equal
from parity.run_pair import Pair, Run, Window
from parity.rung import (
    DIAG,
    DIST,
    LOGICAL,
    Domain,
    Finding,
    Measure,
    Rung,
    Span,
    Tier,
    headline,
    measured,
    rung,
    skipped,
)

Rows = Callable[[Run, Window], pl.DataFrame]


@dataclass(frozen=True, slots=True, eq=False)
class Statistic:
    """Compares one column of both tables by a statistic.

    Nulls are left out. Each element of a list counts as a value.

    relative: divide the difference by the mean of the real run.
    aligned: both tables have the same rows, so that shared trends cancel.
    setting: the column may be a setting, constant in each run. Then the constants must be equal,
        and no test is needed.
    """

    measure: Callable[..., Measure]
    column: str
    tol: float
    name: str = "KS"
    relative: bool = False
    aligned: bool = False
    setting: bool = False

    def __str__(self) -> str:
        return f"{self.name} {f'{self.tol:.0%}' if self.relative else f'{self.tol:g}'}"

    def values(self, real: pl.DataFrame, sim: pl.DataFrame) -> tuple[pl.Series, pl.Series]:
        """Return the values of both runs."""
        one, two = (side[self.column] for side in (real, sim))
        if self.aligned:
            both = pl.DataFrame({"real": one, "sim": two}).drop_nulls()
            return both["real"], both["sim"]
        one, two = (side.explode() if side.dtype == pl.List else side for side in (one, two))
        return one.drop_nulls(), two.drop_nulls()

    def of(self, real: pl.Series, sim: pl.Series) -> Measure:
        """Return the measure of these values."""
        options = {name: True for name in ("relative", "aligned") if getattr(self, name)}
        return self.measure(real, sim, self.tol, name=self.name, **options)


def comparison(
    *,
    says: str,
    why: str,
    rows: Rows,
    by: tuple[Statistic, ...],
    what: str = "cycles",
    place: str = "cycle {cycle}",
    sample: Rows | None = None,
    tier: Tier = DIST,
    domain: Domain = LOGICAL,
    over: Span = "cycles",
    **declared: Any,
) -> Rung:
    """Return the rung for a quantity that should be equal in both runs.

    says, why: the documentation of the rung.
    rows: the table that must be equal in the exact tier.
    place: text that names a row of it, with the key columns in braces.
    what: what a row is, in the plural.
    sample: the table for the statistics, if it isn't `rows`.
    declared: the other arguments of `parity.rung.rung`.
    """

    @rung(tier=tier, domain=domain, over=over, **declared)
    def compare(pair: Pair, window: Window) -> Finding:
        if pair.exact and domain == LOGICAL and tier != DIAG:
            return equal_rows(what, place, *(rows(run, window) for run in pair.runs))
        real, sim = ((sample or rows)(run, window) for run in pair.runs)
        if by[0].aligned and real.height != sim.height:
            return skipped(f"real has {real.height} {what}, sim {sim.height}")
        return _measure(by, tier, real, sim)

    where = {
        DIAG: " with `--strict`",
        DIST: " in the fidelity tier" if domain == LOGICAL else "",
    }[tier]
    return replace(compare, doc=f"{says}\n\n{why}\n\nTolerance{where}: {', '.join(map(str, by))}.")


def _measure(by: Sequence[Statistic], tier: Tier, real: pl.DataFrame, sim: pl.DataFrame) -> Finding:
    measures, constants = list[Measure](), list[str]()
    for statistic in by:
        one, two = statistic.values(real, sim)
        empty = [side for side, values in (("real", one), ("sim", two)) if not values.len()]
        if empty:
            return skipped(f"{' and '.join(empty)}: no `{statistic.column}` to compare")
        if not statistic.setting or one.n_unique() > 1 or two.n_unique() > 1:
            measures.append(statistic.of(one, two))
        elif one[0] != two[0]:
            text = f"`{statistic.column}` is {one[0]} in real and {two[0]} in sim"
            return not_equal(text, 1.0, min(one.len(), two.len()))
        else:
            constants.append(f"`{statistic.column}` is {one[0]} in both runs")
    reason = "; ".join(dict.fromkeys(constants))
    if not measures:
        return all_equal(reason, min(real.height, sim.height))
    return measured(*measures, reason=reason) if tier != DIAG else _show(headline(measures))


def _show(found: Measure) -> Finding:
    """Return a finding that only `--strict` judges."""
    reason = f"{found.name} {found.effect:.3f} (n={found.n}, critical {found.critical:.3f})"
    return Finding(
        found.effect <= found.tol, reason, found.effect, found.tol, found.n, exhibit=found.samples
    )
