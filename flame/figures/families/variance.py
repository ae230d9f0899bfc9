"""How the variance V falls within a bin: median and quartiles over bins, by the number of uploads.

Bins end at different sizes, so later points cover fewer bins; with fewer than `least`, a point
isn't drawn. The thin line is V ~ 1/n, as for independent uploads.
"""

from typing import Literal

import polars as pl
from matplotlib.ticker import LogLocator, NullLocator
from pydantic import PositiveInt

from flame.analysis.variance import decay, mean_decay
from flame.errors import ConfigError
from flame.figures.canvas import annotate, draw_line, legend_above, panel
from flame.figures.families.family import Family
from flame.figures.scene import Picture, Scene, StyledArm, describe_seeds


class VarianceDecay(Family):
    """bins: use only the first so many bins of each run. least: minimum number of bins per
    point.
    """

    family: Literal["variance"] = "variance"
    bins: PositiveInt | None = None
    least: PositiveInt = 3

    def draw(self, scene: Scene) -> Picture:
        tables = {arm.key: self._table(arm) for arm in scene.arms}
        if not any(table.height for table in tables.values()):
            raise ConfigError(
                f"no {self.least} bins of these runs have a variance at one iteration",
                "lower `least`, or use longer runs",
            )
        figure, axes = panel(2.4)
        for arm in scene.arms:
            n, low, median, high = (
                tables[arm.key][name].to_numpy() for name in ("n", "low", "median", "high")
            )
            axes.fill_between(n, low, high, color=arm.look.colour, alpha=0.18, linewidth=0)
            draw_line(axes, n, median, arm.look, arm.label, markevery=None)
        self._law(axes, next(table for table in tables.values() if table.height))
        for threshold in sorted(
            {
                value
                for arm in scene.arms
                for run in arm.runs
                for value in run.rounds["threshold"].drop_nulls().unique()
            }
        ):
            axes.axhline(threshold, color="black", linewidth=0.7, linestyle=(0, (4, 2)))
            text = f"threshold {threshold:g}"
            # A bin ends when V falls below its threshold, so no curve is there on the right.
            below_right = {"xycoords": ("axes fraction", "data"), "ha": "right", "va": "top"}
            annotate(axes, text, (1, threshold), (-2, -2), **below_right)
        axes.set_xscale("log")
        axes.set_yscale("log")
        for axis in (axes.xaxis, axes.yaxis):
            axis.set_major_locator(LogLocator(subs=(1, 2, 5)))
            axis.set_major_formatter("{x:g}")
            axis.set_minor_locator(NullLocator())
        axes.set_xlabel("uploads in the pool of a bin (count)")
        axes.set_ylabel("variance V (per coordinate)")
        legend_above(figure, axes)
        which = f"the first {self.bins} bins of each run" if self.bins else "all bins"
        told = (
            f"median of V over {which}, shaded: quartiles over bins; points of fewer than"
            f" {self.least} bins are left out"
        )
        return Picture(figure, f"{told}; thin: V ~ 1/n; {describe_seeds(scene.arms)}")

    def _table(self, arm: StyledArm) -> pl.DataFrame:
        closes = pl.concat([decay(run.rounds, self.bins) for run in arm.runs])
        return mean_decay(closes).filter(pl.col("bins") >= self.least)

    @staticmethod
    def _law(axes: object, table: pl.DataFrame) -> None:
        first, last = table["n"].item(0), table["n"].item(-1)
        axes.plot(  # type: ignore[attr-defined]
            [first, last],
            [table["median"].item(0), table["median"].item(0) * first / last],
            color="#7f7f7f",
            linewidth=0.6,
            zorder=0,
        )
