"""The choices of the selector: whether equal pools give equal choices.

In the fidelity tier a policy that draws has no reason to draw the same, so its choices are shown
without a verdict.
"""

from statistics import fmean

import polars as pl

from parity.derived.eligible_clients import selections
from parity.measures.exact_comparison import all_equal, equal_rows, in_order, not_equal
from parity.measures.statistics import distance
from parity.run_pair import Pair, Window
from parity.rung import DIAG, DIST, Finding, rung, skipped
from parity.rungs.quantities import scores, without_scores

BY_POOL = ("all",)
"""Policies that choose by the set of eligible clients alone."""
COMPONENTS = ("score", "utility", "uncertainty", "penalty")
OTHER_CHOICE, OTHER_POOL = "different choice", "different pool"
OVERLAP = 0.7
CHOICE = ("selection.eligible_fp", "selection.chosen", "selection.policy")


@rung(
    "Sx",
    "selector_score",
    stage=3,
    tier=DIAG,
    needs="selection.scores",
    upstream="A2b",
    over="cycles",
    unless=without_scores,
)
def selector_score(pair: Pair, window: Window) -> Finding:
    """Which component of the scores of the chosen clients differs most: utility, uncertainty or
    the penalty for slow devices.

    The components come from different places, so the one that differs says where to look.
    """
    real, sim = (scores(run, window) for run in pair.runs)
    sides = {name: (real[name].drop_nulls(), sim[name].drop_nulls()) for name in COMPONENTS}
    found = {
        name: distance(one, two) for name, (one, two) in sides.items() if one.len() and two.len()
    }
    if not found:
        return skipped("one run has no scores in the compared part")
    worst = max(found, key=lambda name: found[name])
    return Finding(
        None,
        f"the {worst} differs most, KS {found[worst]:.3f}",
        effect=found[worst],
        n=min(real.height, sim.height),
    )


@rung(
    "Sdet", "selection_determinism", stage=3, tier=DIST, needs=CHOICE, upstream="A2", over="cycles"
)
def selection_determinism(pair: Pair, window: Window) -> Finding:
    """The same clients are chosen from the same pool.

    The first difference is named. If the pools differ, look at availability, or at an earlier
    decision. If the choices differ and the pools don't, look at the state and the random numbers
    of the selector.
    """
    real, sim = (
        in_order(selections(run, window, "eligible_fp", "chosen", "policy")) for run in pair.runs
    )
    n = min(real.height, sim.height)
    if not n:
        return skipped("one run has no selection in the compared part")
    wrong = _differing(real, sim)
    desynced = wrong.filter(pl.col("parted") == OTHER_CHOICE).height
    first = (
        "; first at selection {number} (cycle {cycle}): {parted}".format(**wrong.row(0, named=True))
        if wrong.height
        else ""
    )
    text = (
        f"{n} selections: {wrong.height - desynced} from different pools, {desynced} different"
        f" choices from the same pool{first}"
    )
    if not pair.exact and not real["policy"].is_in(BY_POOL).all():
        why = f"`{real['policy'][0]}` depends on more than the pool"
        return _not_enforced(text, why, desynced / n, n)
    count = wrong.height if pair.exact else desynced
    if not count:
        return all_equal(text, n)
    shown = [
        f"real {one}   sim {two}"
        for one, two in wrong.head(3).select("chosen", "chosen_sim").iter_rows()
    ]
    return not_equal(text, count / n, n, shown)


def _not_enforced(text: str, why: str, effect: float, n: int) -> Finding:
    return Finding(None, f"{text} (not enforced: {why})", effect=effect, n=n)


def _differing(real: pl.DataFrame, sim: pl.DataFrame) -> pl.DataFrame:
    """Return the selections that differ, and in what (`parted`).

    A different number of chosen clients alone doesn't count.
    """
    both = real.join(sim, on="number", suffix="_sim", maintain_order="left")
    other_choice = (pl.col("chosen") != pl.col("chosen_sim")) & (
        pl.col("chosen").list.len() == pl.col("chosen_sim").list.len()
    )
    other_pool = pl.col("eligible_fp").ne_missing(pl.col("eligible_fp_sim"))
    what = (
        pl.when(other_pool).then(pl.lit(OTHER_POOL)).when(other_choice).then(pl.lit(OTHER_CHOICE))
    )
    return both.with_columns(parted=what).drop_nulls("parted")


@rung(
    "S1",
    "selection",
    stage=3,
    tier=DIST,
    needs=["selection.eligible", *CHOICE],
    upstream="Sdet",
    over="cycles",
)
def selection(pair: Pair, window: Window) -> Finding:
    """Each selection chooses the same set of clients.

    Sets that were chosen from different pools are left out in the fidelity tier, because arrivals
    decide who is free.

    Tolerance in the fidelity tier: a mean Jaccard index of 0.7 or more.
    """
    real, sim = (
        in_order(selections(run, window, "chosen", "eligible", "eligible_fp", "policy"))
        for run in pair.runs
    )
    if not real.height or not sim.height:
        return skipped("one run has no selection in the compared part")
    if pair.exact:
        sets = (side.select("number", pl.col("chosen").list.sort()) for side in (real, sim))
        return equal_rows("selections", "selection {number}", *sets)
    overlaps = jaccard(real["chosen"], sim["chosen"])
    effect, n = fmean(overlaps), overlaps.len()
    text = f"mean Jaccard {effect:.2f} over {n} selections"
    settled = pl.col("policy").is_in(BY_POOL) | (pl.col("chosen").list.len() == pl.col("eligible"))
    if not all(side.select(settled.all()).item() for side in (real, sim)):
        return _not_enforced(text, f"`{real['policy'][0]}` draws at random", effect, n)
    alike = overlaps.filter(real["eligible_fp"][:n] == sim["eligible_fp"][:n])
    if not alike.len():
        return _not_enforced(text, "arrivals decide, and no two pools are equal", effect, n)
    effect = fmean(alike)
    text = f"mean Jaccard {effect:.2f} over {alike.len()} of {n} selections with equal pools"
    return Finding(effect >= OVERLAP, text, effect, OVERLAP, n)


def jaccard(real: pl.Series, sim: pl.Series) -> pl.Series:
    """Return the Jaccard index of each pair of sets, up to the end of the shorter series.

    Two empty sets have the index 1.
    """
    n = min(real.len(), sim.len())
    both = pl.DataFrame({"real": real[:n], "sim": sim[:n]}).select(
        common=pl.col("real").list.set_intersection("sim").list.len(),
        all=pl.col("real").list.set_union("sim").list.len(),
    )
    return both.select(
        overlap=pl.when(pl.col("all") > 0).then(pl.col("common") / pl.col("all")).otherwise(1.0)
    )["overlap"]
