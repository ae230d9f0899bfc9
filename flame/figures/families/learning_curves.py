"""Learning curves: score or loss over time, rounds, uploads, or a cost such as bytes.

Several seeds are shown as their mean and a band from the lowest to the highest. Methods that
work on bins tend to collapse at the end of a lap. So their figures also mark the ends of laps, and
the mean of the seeds' peaks (a star, and a value in the legend). On request they mark the sustained
score (a bar), and name its gap to the target.
"""

from itertools import cycle
from statistics import fmean
from typing import Any, ClassVar, Literal

import numpy as np
import polars as pl
from matplotlib.axes import Axes
from matplotlib.lines import Line2D
from matplotlib.ticker import MaxNLocator
from numpy.typing import NDArray

from flame.analysis import learning_curve
from flame.analysis.run_metrics import NORMS, LearningRun
from flame.analysis.statistics import OverSeeds, band, band_over_peak
from flame.analysis.targets_and_budgets import PEAKS
from flame.cumulative_costs import Axis, column_of
from flame.errors import ConfigError, unknown
from flame.figures.arm_styles import Look
from flame.figures.axis_units import QUANTITIES
from flame.figures.canvas import MARKED, REFERENCE, draw_line
from flame.figures.families.family import USUAL, Family
from flame.figures.figure_input import CutoffMode, Picture, Scene, StyledArm, describe_seeds
from flame.figures.legends import entries_of
from flame.figures.published_curves import Published
from flame.policies.server_log import BUILT_IN, PREFIX

CUT = {"peak_acc": "its best score", "last_improvement": "its last improvement of score or loss"}
MOST_LAPS = 12
"""More ends of laps than this are marked only on request."""
CURVES = 2
"""Lowest zorder of curves and their marks."""
PUBLISHED = "os^Dv"
"""The markers of published curves."""
HOLLOW_STAR: dict[str, Any] = {
    "linestyle": "",
    "marker": "*",
    "color": "#555555",
    "markerfacecolor": "white",
    "markeredgewidth": 0.7,
    "markersize": 8,
}
LAP_COLUMNS = ("commits", "uploads", "time_s", "wall_s")


class Learning(Family):
    """x: the horizontal axis. y: `score`, `loss`, or another metric; `usual` is `held_out` for
        personal models, and else `score`.
    below: a metric for a second panel with the same horizontal axis, such as `model_norm`.
    x_label, y_label: labels to use instead of the usual ones.
    published: curves from CSV files to draw beside the arms, by their labels.
    laps: whether to mark the ends of laps; by default if there are a few, of several commits each.
    marks: whether to mark peak and sustained score; by default only the peak, and nothing for
        FedAvg and its relatives.
    log_x: a logarithmic horizontal axis, for costs that differ by orders of magnitude.
    """

    family: Literal["learning"] = "learning"
    x: Axis = "time"
    y: str = USUAL
    laps: bool | None = None
    marks: bool | None = None
    log_x: bool = False
    x_label: str | None = None
    y_label: str | None = None
    published: dict[str, Published] = {}
    below: str | None = None
    _shows_evaluations: ClassVar[bool] = True

    @property
    def columns(self) -> tuple[str | None, ...]:
        return self.x, self.y, self.below

    def sketch(self, scene: Scene) -> Picture:
        if self.y == USUAL:
            return self.model_copy(update={"y": scene.usual_metric}).sketch(scene)
        for learned in scene.runs:
            if (column := column_of(self.y, learned.curve.columns)) != self.y:
                learned.check_recorded(column)
                quantity = QUANTITIES[self.y]
                label = self.y_label or quantity.label(quantity.scales[0][1])
                return self.model_copy(update={"y": column, "y_label": label}).sketch(scene)
            _check_has(learned, self.y)
        sheet = scene.sheet
        foreign = sheet.axes.get_children() if sheet.axes else []
        axes, *lower = (
            sheet.stack("a second pair for `below`", 2, 3.9, (3, 2))
            if self.below
            else [sheet.panel(2.5)]
        )
        drawn = {arm.key: self._band(arm, scene.style.cutoff) for arm in scene.arms}
        quantity = QUANTITIES["rounds" if self.x == "commits" and scene.is_in_rounds else self.x]
        has_marks = self.y == "score" and (
            not scene.is_in_rounds if self.marks is None else self.marks
        )
        longest = [table["x"].max() for table in drawn.values() if table.height]
        published = [arm.published_peak_s for arm in scene.arms if arm.published_peak_s]
        has_published = has_marks and self.x == "time" and bool(published)
        size, unit = quantity.scale(longest + published if has_published else longest)  # type: ignore[arg-type]
        marks = []
        for arm in scene.arms:
            table = drawn[arm.key]
            label = scene.label(arm, _peak_values(arm) if has_marks else "")
            self._arm(axes, arm, label, table, size, scene.style.smooth)
            if has_marks and table.height:
                self._peaks(axes, arm, size)
                if self.marks:
                    marks.append(self._sustained(axes, arm, table["x"].to_numpy() / size))
        self._draw_published(axes, scene, size)
        if self.below:
            self.model_copy(update={"y": self.below})._draw_plain(lower[0], scene, size)
        laps = self._laps(axes, scene, drawn, size)
        if self.log_x and any(longest):
            axes.set_xscale("log", nonpositive="mask")
        elif quantity.column == "commits":
            axes.xaxis.set_major_locator(MaxNLocator("auto", steps=[1, 2, 5, 10], integer=True))
        target = scene.target if self.y in ("score", scene.usual_metric) else None
        sustained = [mark for mark in marks if mark is not None]
        lines = [] if target is None else [(axes, target, _target(axes, target, sustained))]
        [axes, *lower][-1].set_xlabel(self.x_label or quantity.label(unit))
        axes.set_ylabel(self.y_label or scene.measure(self.y))
        keys = _keys(has_sustained=bool(marks), has_published=has_published) if has_marks else []
        caption = self._caption(scene, has_marks, laps, target)
        entries = [*entries_of(axes, foreign), *keys]
        return Picture([axes, *lower], caption, entries=entries, lines=lines)

    def _draw_plain(self, axes: Axes, scene: Scene, size: float) -> None:
        """Draw the arms without any marks. A number that only some arms log is drawn for those."""
        logging = [arm for arm in scene.arms if any(self.y in run.curve for run in arm.runs)]
        for arm in logging if logging and self.y.startswith(PREFIX) else scene.arms:
            for learned in arm.runs:
                _check_has(learned, self.y)
            table = self._band(arm, scene.style.cutoff)
            self._arm(axes, arm, arm.name, table, size, scene.style.smooth)
        axes.set_ylabel(scene.measure(self.y))

    def _draw_published(self, axes: Axes, scene: Scene, size: float) -> None:
        x_names = (self.x, self.x.removesuffix("s"), QUANTITIES[self.x].column)
        is_fraction = "accuracy" in scene.measure(self.y)
        for (label, curve), marker in zip(self.published.items(), cycle(PUBLISHED), strict=False):
            x, y = np.array(curve.points(scene.home, x_names, label)).T
            if is_fraction and y.max() > 1.05:  # a digitized point may lie a little too high
                raise ConfigError(
                    f"`{curve.file}` has an accuracy of {y.max():g}, but flame's are fractions",
                    f"write `85%`, or give `{{file: {curve.file}, y_scale: 0.01}}` in figs.yaml",
                )
            look = Look(name=label, colour="#000000", line=":", marker=marker)
            draw_line(axes, x / size, y, look, label, markerfacecolor="white", zorder=CURVES)

    def _band(self, arm: StyledArm, cutoff: CutoffMode) -> pl.DataFrame:
        column = QUANTITIES[self.x].column
        for learned in arm.runs:
            learned.check_recorded(column)
        seeds = [cut_curve(run.curve_with(self.y), cutoff, run.sign) for run in arm.runs]
        if any(self.y in ("score", "loss", run.score) for run in arm.runs):
            # These lack a value only where it isn't finite. Others may just be logged more rarely.
            y = pl.col(self.y)
            with_gaps = pl.when(y.interpolate().is_not_null()).then(y.fill_null(np.nan))
            seeds = [curve.with_columns(with_gaps) for curve in seeds]
        return (band_over_peak if column in PEAKS else band)(seeds, column, self.y)

    def _arm(
        self,
        axes: Axes,
        arm: StyledArm,
        label: str,
        table: pl.DataFrame,
        size: float,
        smooth: float,
    ) -> None:
        """Draw the curve and the band of one arm."""
        ink = arm.look.ink
        x, mean, low, high = (table[name].to_numpy() for name in ("x", "mean", "low", "high"))
        if not len(x):
            label += ", nothing to show"
            axes.plot([], [], arm.look.line, color=ink, marker=arm.look.marker, label=label)
            return
        x, line, order = x / size, mean, 3 if arm.look.own else 2
        if smooth not in (0, 1):
            axes.plot(x, mean, "-", color=ink, linewidth=0.4, alpha=0.6, zorder=order)
        if 0 < smooth < 1:
            line = (
                pl.Series(mean).fill_nan(None).ewm_mean(alpha=1 - smooth, adjust=False).to_numpy()
            )
        elif smooth > 1:
            line = rolling(mean, int(smooth), np.mean)
            low = rolling(low, int(smooth), np.min)
            high = rolling(high, int(smooth), np.max)
        if len(arm.runs) > 1 and len(x) == 1:  # a band would have no width
            axes.vlines(x, low, high, color=ink, linewidth=0.8, zorder=order - 1)
        elif len(arm.runs) > 1 or smooth > 1:
            axes.fill_between(x, low, high, color=ink, alpha=0.18, linewidth=0, zorder=order - 1)
        more: dict[str, Any] = {"zorder": order}
        evaluations = max(run.curve_with(self.y).height for run in arm.runs)
        if evaluations < len(x) <= MARKED:  # each seed adds its own x, close to those of the others
            more["markevery"] = np.linspace(0, len(x) - 1, evaluations).round().astype(int).tolist()
        draw_line(axes, x, line, arm.look, label, **more)
        is_gap = np.pad(np.isnan(line), 1, constant_values=True)
        if len(x) > 1 and (is_alone := is_gap[:-2] & ~is_gap[1:-1] & is_gap[2:]).any():
            axes.plot(x[is_alone], line[is_alone], ".", color=ink, ms=2, zorder=order)

    def _peaks(self, axes: Axes, arm: StyledArm, size: float) -> None:
        """Mark the peak as tables have it, and a published one."""
        column, colour = QUANTITIES[self.x].column, arm.look.ink
        x = OverSeeds(
            learning_curve.cost_to_peak(run.curve, column, run.sign) for run in arm.runs
        ).mean
        peak = OverSeeds(run.peak() for run in arm.runs).mean
        if x is not None and peak is not None:
            edge: dict[str, Any] = {"markeredgecolor": "white", "markeredgewidth": 0.5}
            axes.plot(x / size, peak, "*", color=colour, markersize=7, zorder=5, **edge)
        if self.x == "time" and arm.published_peak and arm.published_peak_s:
            style: dict[str, Any] = HOLLOW_STAR | {"color": colour, "zorder": 5}
            axes.plot(arm.published_peak_s / size, arm.published_peak, **style)

    def _sustained(
        self, axes: Axes, arm: StyledArm, x: NDArray[np.float64]
    ) -> tuple[StyledArm, float] | None:
        """Mark the sustained score, and return the arm with it."""
        if (lasting := OverSeeds(run.sustained() for run in arm.runs).mean) is None:
            return None
        share = fmean(
            learning_curve.window(run.evaluations) / max(1, sum(run.commits_by_rule.values()))
            for run in arm.runs
        )
        begin = x[-1] - share * (x[-1] - x[0])
        axes.plot(
            [begin, x[-1]],
            [lasting] * 2,
            "-",
            color=arm.look.ink,
            linewidth=3,
            alpha=0.55,
            solid_capstyle="butt",
            zorder=4,
        )
        return arm, lasting

    def _laps(self, axes: Axes, scene: Scene, drawn: dict[str, pl.DataFrame], size: float) -> str:
        """Mark ends of laps by lines if all arms have the same, else by ticks on the lower edge.

        Returns the name of the marks, or nothing if none were drawn.
        """
        column = QUANTITIES[self.x].column
        if self.laps is False or column not in LAP_COLUMNS:
            return ""
        ends = {
            arm.key: lap_ends(arm, column)
            for arm in scene.arms
            if drawn[arm.key].height and (self.laps or _has_long_laps(arm))
        }
        most = max(map(len, ends.values()), default=0)
        if most == 0 or (most > MOST_LAPS and not self.laps):
            return ""
        shared, *others = {tuple(places) for places in ends.values()}
        if not others and len(ends) == len(scene.arms):
            for end in shared:
                axes.axvline(
                    end / size, color="#7f7f7f", linewidth=0.6, linestyle=(0, (1, 2)), zorder=0
                )
            return "Dotted lines"
        for arm in scene.arms:
            last = drawn[arm.key]["x"].to_numpy().max(initial=0.0)
            places = [end / size for end in ends.get(arm.key, []) if end <= last]
            axes.plot(
                places,
                [0.0] * len(places),
                "|",
                color=arm.look.ink,
                markersize=9,
                transform=axes.get_xaxis_transform(),
                zorder=1,
            )
        return "Ticks on the lower edge"

    def _is_shortened(self, arm: StyledArm) -> bool:
        """Whether some of its seeds go on visibly beyond the end of its curve."""
        column = QUANTITIES[self.x].column
        ends = [run.curve[column][-1] or 0 for run in arm.runs if run.curve.height]
        return column not in PEAKS and bool(ends) and min(ends) < 0.99 * max(ends)

    def _caption(self, scene: Scene, has_marks: bool, laps: str, target: float | None) -> list[str]:
        has_seeds = any(len(arm.runs) > 1 for arm in scene.arms)
        told = [describe_seeds(scene.arms)]
        if has_seeds:
            told.append("Lines are means, and bands run from the lowest seed to the highest.")
        if shortened := [arm.name for arm in scene.arms if self._is_shortened(arm)]:
            which = "" if len(shortened) == len(scene.arms) else f" ({', '.join(shortened)})"
            told.append(f"A curve ends with its shortest seed{which}.")
        if target is not None:
            crossing = ", which a mean may cross elsewhere than its seeds do on average"
            crossing = crossing if has_seeds else ""
            told.append(f"The horizontal line is the target of {target:g}{crossing}.")
        if self.published:
            told.append("Dotted lines with white markers are published values.")
        if has_marks:
            told.append("A star is the mean of the seeds' peaks.")
        if has_marks and self.marks:
            told.append(
                "The bar at a curve's end is its sustained score: the mean over the last hundred"
                " rounds, at most a third. A signed number beside a target is that score minus the"
                " target."
            )
        if laps:
            told.append(f"{laps} are the ends of laps.")
        points = "points, one wherever any seed was evaluated" if has_seeds else "evaluations"
        if 0 < scene.style.smooth < 1:
            told.append(
                f"Lines are smoothed by an exponential average with weight {scene.style.smooth:g}"
                f" over {points}. Thin lines are the raw values."
            )
        elif scene.style.smooth > 1:
            width = int(scene.style.smooth) // 2 * 2 + 1  # the window is centred
            told.append(
                f"Lines are smoothed by a running mean of {width} {points}. Thin lines and shades"
                " are the raw values and their envelope."
            )
        if scene.style.cutoff != "none":
            cut = f"Each {'seed' if has_seeds else 'curve'} is cut at {CUT[scene.style.cutoff]}"
            if self.y == "held_out":
                cut += " on the server's test set"
            told.append(cut + (", and a curve ends with the earliest" if has_seeds else "") + ".")
            told += ["The bars are of whole runs."] if has_marks and self.marks else []
        return told


def _check_has(learned: LearningRun, metric: str) -> None:
    """Raise ConfigError if a run's curve lacks a metric."""
    if metric in learned.curve_with(metric):
        return
    if metric in NORMS:
        what = f"`{learned.run.label}` hasn't recorded `{metric}`"
        raise ConfigError(what, "run it again with `record_norms: true`")
    known = [*learned.metrics.columns, *BUILT_IN]
    raise unknown("metric", metric, known, f" of `{learned.run.label}`")


def cut_curve(curve: pl.DataFrame, at: CutoffMode, sign: int = 1) -> pl.DataFrame:
    """Return the curve up to its best score, up to its last improvement, or all of it."""
    if at == "none" or not curve.height:
        return curve
    score, loss = sign * curve["score"], curve["loss"]
    if at == "peak_acc":
        last = score.arg_max()
    else:
        better = (score > score.cum_max().shift(1)) | (loss < loss.cum_min().shift(1))
        last = better.fill_null(False).arg_true().max() or 0  # type: ignore[assignment]
    return curve.head((last or 0) + 1)


def rolling(values: NDArray[np.float64], width: int, of: object) -> NDArray[np.float64]:
    """Apply `of` to a centred window of `width` values, which is shorter at the ends."""
    half = width // 2
    return np.array([of(values[max(0, at - half) : at + half + 1]) for at in range(len(values))])  # type: ignore[operator]


def lap_ends(arm: StyledArm, column: str) -> list[float]:
    """Return the ends of laps that all seeds completed, as means over the seeds."""
    ends = [learned.laps[column].to_list() for learned in arm.runs]
    return [fmean(places) for places in zip(*ends, strict=False)] if all(ends) else []


def _has_long_laps(arm: StyledArm) -> bool:
    """With FedAvg every round is a lap, and marking them would say nothing."""
    return any(learned.has_bins for learned in arm.runs)


def _target(axes: Axes, target: float, marks: list[tuple[StyledArm, float]]) -> list[str]:
    """Draw the target. Returns possible labels with the gap to it, longest first."""
    axes.axhline(target, **REFERENCE)
    own = [mark for mark in marks if mark[0].look.own] or marks
    line = f"target {target:g}"
    if not own:
        return [line, "target"]
    arm, lasting = max(own, key=lambda mark: mark[0].runs[0].sign * mark[1])
    gap = f"{lasting - target:+.3f}"
    return [f"{line}, {arm.name} {gap}", f"{line}, {gap}", line, "target"]


def _peak_values(arm: StyledArm) -> str:
    peak = OverSeeds(run.peak() for run in arm.runs).mean
    own = "" if peak is None else f", peak {peak:.3f}"
    published = "" if arm.published_peak is None else f" (published {arm.published_peak:.3f})"
    return own + published


def _keys(*, has_sustained: bool, has_published: bool) -> list[tuple[Line2D, str]]:
    star = Line2D([], [], linestyle="", marker="*", color="#555555", markersize=6)
    bar = Line2D([], [], linestyle="-", linewidth=3, color="#555555", alpha=0.55)
    keys = [(star, "peak"), (bar, "sustained")] if has_sustained else [(star, "peak")]
    if has_published:
        keys.append((Line2D([], [], **HOLLOW_STAR), "published peak"))
    return keys
