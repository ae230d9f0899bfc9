"""How the variance V falls in a typical bin, by the number of uploads.

Each bin counts with its V relative to its own first one, so the curve doesn't flatten where bins
with a low V have committed. It starts at the median of the first values, and goes on below the
threshold if the remaining bins keep falling. Seeds are averaged as far as all have points. A point
of fewer than `least` bins isn't drawn. The thin line is V ~ 1/n, as for independent uploads.
"""

from typing import Literal

import polars as pl
from matplotlib.ticker import LogLocator, NullLocator
from pydantic import PositiveInt

from flame.analysis.variance_decay import drawn_decay
from flame.errors import ConfigError
from flame.figures.canvas import REFERENCE, draw_line
from flame.figures.families.family import Family
from flame.figures.figure_input import Picture, Scene, StyledArm, describe_seeds
from flame.figures.legends import entries_of


class VarianceDecay(Family):
    """bins: use only the first so many bins of each run. least: minimum number of bins per
    point.
    """

    family: Literal["variance"] = "variance"
    bins: PositiveInt | None = None
    least: PositiveInt = 3

    def sketch(self, scene: Scene) -> Picture:
        tables = {arm.key: self._table(arm) for arm in scene.arms}
        if not any(table.height for table in tables.values()):
            raise ConfigError(
                f"no {self.least} bins of these runs have a variance at one iteration",
                "lower `least`, or use longer runs",
            )
        axes = scene.sheet.panel(2.4)
        for arm in scene.arms:
            n, low, median, high = (
                tables[arm.key][name].to_numpy() for name in ("n", "low", "median", "high")
            )
            axes.fill_between(n, low, high, color=arm.look.ink, alpha=0.18, linewidth=0)
            draw_line(axes, n, median, arm.look, scene.label(arm))
        drawn = next(table for table in tables.values() if table.height)
        first, last, start = drawn["n"][0], drawn["n"][-1], drawn["median"][0]
        axes.plot([first, last], [start, start * first / last], color="#7f7f7f", lw=0.6, zorder=0)
        thresholds = sorted({value for run in scene.runs for value in run.thresholds})
        for threshold in thresholds:
            axes.axhline(threshold, **REFERENCE)
        axes.set_xscale("log")
        axes.set_yscale("log")
        for axis in (axes.xaxis, axes.yaxis):
            least, most = axis.get_view_interval()
            axis.set_major_locator(LogLocator(subs=(1, 2, 5) if most < 300 * least else (1,)))
            axis.set_major_formatter("{x:g}")
            axis.set_minor_locator(NullLocator())
        axes.set_xlabel("uploads in the pool of a bin (count)")
        axes.set_ylabel("variance V (per coordinate)")
        which = f"the first {self.bins} bins of each run" if self.bins else "all bins"
        told = [
            f"A line is the median over {which} of V relative to the bin's first V, times the"
            " median first V, and its band has the quartiles.",
            f"Points of fewer than {self.least} bins are left out.",
            "The thin line falls as 1/n.",
            describe_seeds(scene.arms),
        ]
        lines = [(axes, each, [f"threshold {each:g}", f"{each:g}"]) for each in thresholds]
        return Picture([axes], told, entries=entries_of(axes), lines=lines)

    def _table(self, arm: StyledArm) -> pl.DataFrame:
        seeds = [
            run.variance if self.bins is None else drawn_decay(run.rounds, self.bins)
            for run in arm.runs
        ]
        points = pl.concat(seeds, how="vertical_relaxed").group_by("iteration")
        means = points.agg(
            pl.col("n", "low", "median", "high").mean(), pl.col("bins").sum(), seeds=pl.len()
        )
        return means.filter(pl.col("bins") >= self.least, seeds=len(seeds)).sort("iteration")
