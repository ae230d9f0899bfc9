"""A 2 x 2 ablation: two parts of a system, each off and on, with colours from light (neither) to
dark (both).

The order of the arms is: neither, only the first, only the second, both.
"""

from collections.abc import Sequence
from statistics import fmean
from typing import TYPE_CHECKING, Any, Literal

from matplotlib import colormaps
from matplotlib.patches import Patch

from flame.analysis.learned import LearningRun, loss_drop_note, whose_scores
from flame.analysis.productivity import productivity
from flame.analysis.seeds import OverSeeds
from flame.costs import FULL_AXES, TARGET_COLUMNS
from flame.errors import ConfigError
from flame.figures.canvas import BACKING, annotate, panel
from flame.figures.families.bars import MISSED, describe_bars, draw_missed, missed, whisker
from flame.figures.families.family import Family
from flame.figures.scene import Picture, Scene, StyledArm, parts_by_rule
from flame.figures.units import QUANTITIES, number

RAMP = (0.2, 0.45, 0.7, 0.95)
PLACES = (0.0, 1.0, 2.5, 3.5)

if TYPE_CHECKING:
    Compared = str
else:
    Compared = Literal[("sustained", "peak", *TARGET_COLUMNS, "per_passes")]


class Ablation(Family):
    """parts: names of the two parts. measure: sustained score with its peak, the peak alone, the
    cost of reaching the target, or the loss drop per pass. With personal models, scores and
    targets are those of `held_out`.
    """

    family: Literal["ablation"] = "ablation"
    parts: tuple[str, str]
    measure: Compared = "sustained"

    @property
    def needs_target(self) -> bool:
        return self.measure in QUANTITIES

    @property
    def needs_full(self) -> bool:
        return self.measure in (*FULL_AXES, "per_passes")

    @property
    def measures(self) -> list[str]:
        return ["loss_drop_per_passes" if self.measure == "per_passes" else self.measure]

    def _parted(self, arms: Sequence[StyledArm]) -> list[StyledArm]:
        """It has room for four bars, so each arm shows its largest part."""
        parted = parts_by_rule(arms, self.measures)
        return [max(parts, key=lambda part: len(part.runs)) for parts in parted]

    def draw(self, scene: Scene) -> Picture:
        if len(scene.arms) != 4:
            raise ConfigError(
                f"an ablation has four arms, this one {len(scene.arms)}",
                "list them: `arms: [neither, first, second, both]`",
            )
        values = [[self._value(run, scene) for run in arm.runs] for arm in scene.arms]
        seeds = [*map(OverSeeds, values)]
        known = [each.known for each in seeds]
        size, label = self._scale([value for each in known for value in each], scene)
        figure, axes = panel(2.4)
        for place, shade, each, arm in zip(PLACES, RAMP, seeds, scene.arms, strict=True):
            if each.mean is None:
                target = scene.target or 0.0
                absent = (
                    missed(arm, target, self.measure, size, scene.usual_metric)
                    if self.needs_target
                    else "none"
                )
                draw_missed(axes, place, each, size, absent)
            else:
                _bar(axes, place, colormaps["Blues"](shade), [value / size for value in each.known])
        if self.measure == "sustained":
            self._peaks(axes, scene)
        published = self._published(axes, scene, known) if self.measure == "peak" else []
        self._frame(axes, [*known, published], size)
        axes.set_ylabel(label)
        names = ", ".join(arm.name for arm in scene.arms)
        stars = "; star: mean of the peaks" if self.measure == "sustained" else ""
        stars += f"; cost of {scene.reaching}" if self.needs_target else ""
        stars += "; stars: published peaks" if published else ""
        if self.needs_target and any(each.mean is None for each in seeds):
            stars += f"; {MISSED}"
        runs = [run for arm in scene.arms for run in arm.runs]
        if self.measure != "per_passes" and (whose := whose_scores(runs)):
            stars += f"; {whose}"
        note = loss_drop_note(runs) if self.measure == "per_passes" else None
        return Picture(figure, f"{names}, from light to dark; {describe_bars(scene)}{stars}", note)

    def _published(self, axes: Any, scene: Scene, own: list[list[float]]) -> list[float]:
        """Mark the published peaks, with their values above all bars. Returns the room needed."""
        arms = zip(PLACES, scene.arms, strict=True)
        peaks = {place: arm.published_peak for place, arm in arms if arm.published_peak}
        top = max([0.0, *peaks.values(), *(value for each in own for value in each)])
        for place, peak in peaks.items():
            axes.plot(place, peak, "*", color="white", markeredgecolor="black", markersize=7)
            annotate(axes, f"published\n{peak:.3f}", (place, top), (0, 5), ha="center")
        return [1.05 * top] if peaks else []

    def _value(self, run: LearningRun, scene: Scene) -> float | None:
        match self.measure:
            case "sustained":
                return run.scored_by(scene.usual_metric).sustained()
            case "peak":
                return run.scored_by(scene.usual_metric).peak()
            case "per_passes":
                return productivity(run).per_million_passes
        return run.to_reach(scene.target or 0.0, self.measure, scene.usual_metric)

    def _scale(self, values: list[float], scene: Scene) -> tuple[float, str]:
        if self.measure in ("sustained", "peak"):
            return 1.0, f"{self.measure} {scene.measure(scene.usual_metric)}"
        if self.measure == "per_passes":
            return 1.0, r"loss drop (nats / $10^6$ passes)"
        quantity = QUANTITIES[self.measure]
        size, unit = quantity.scale(values)
        return size, f"{quantity.words} to {scene.target:g} ({unit})"

    def _peaks(self, axes: Any, scene: Scene) -> None:
        for place, arm in zip(PLACES, scene.arms, strict=True):
            peaks = OverSeeds(run.scored_by(scene.usual_metric).peak() for run in arm.runs).known
            if peaks:
                axes.plot(
                    place,
                    fmean(peaks),
                    "*",
                    color="white",
                    markeredgecolor="black",
                    markeredgewidth=0.6,
                    markersize=7,
                    zorder=4,
                )

    def _frame(self, axes: Any, known: list[list[float]], size: float) -> None:
        values = [value / size for each in known for value in each]
        axes.set_ylim(1.05 * min([0.0, *values]), 1.22 * max([0.0, *values]) or 1.0)
        first, second = self.parts
        axes.set_xticks(PLACES, [f"no {first}", first] * 2, fontsize=6)
        for middle, told in ((0.5, f"without {second}"), (3.0, f"with {second}")):
            axes.annotate(
                told,
                (middle, 0),
                xycoords=("data", "axes fraction"),
                xytext=(0, -22),
                textcoords="offset points",
                ha="center",
            )
        axes.set_xlim(PLACES[0] - 0.7, PLACES[-1] + 0.7)
        axes.set_xlabel("parts of the system (off and on)", labelpad=14)
        axes.grid(visible=False, axis="x")
        shades = [
            Patch(facecolor=colormaps["Blues"](RAMP[0]), edgecolor="black"),
            Patch(facecolor=colormaps["Blues"](RAMP[-1]), edgecolor="black"),
        ]
        axes.figure.legend(shades, ["neither", "both"], loc="outside upper center", ncols=2)


def _bar(axes: Any, place: float, colour: Any, values: list[float]) -> None:
    """Draw a bar with its value."""
    mean, low, high = fmean(values), min(values), max(values)
    axes.bar(place, mean, 0.9, color=colour, edgecolor="black", linewidth=0.6)
    if len(values) > 1:
        whisker(axes, place, mean, low, high)
    annotate(axes, number(mean), (place, 0), (0, 3), ha="center", bbox=BACKING)
