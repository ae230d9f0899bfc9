"""Stacked bars, a row per arm: how trainers spent their time, bytes by kind, and commits by rule.

Parts differ in grey and hatch, so that colours always stand for arms.
"""

from collections.abc import Iterable, Mapping, Sequence
from statistics import fmean
from typing import ClassVar, Literal

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from flame.analysis.activity import SHARES
from flame.analysis.ledger import KINDS_SENT
from flame.errors import ConfigError
from flame.figures.canvas import BACKING, annotate, legend_above, panel
from flame.figures.families.family import Family
from flame.figures.looks import HATCHES
from flame.figures.scene import Picture, Scene, StyledArm, describe_seeds
from flame.figures.units import QUANTITIES, number

FILLS = ("#4d4d4d", "#d9d9d9", "#ffffff", "#969696", "#efefef", "#bdbdbd")
WIDE = 0.12
"""Minimum size of a part to show its value, as a fraction of the longest row."""

RULES = {"natural": "variance gate", "plateau": "plateau", "cap": "cap", "pool_size": "pool size"}
"""The words for the reasons of commits."""

Row = tuple[str, Mapping[str, float]]
"""A name, and the length of each part."""


def draw_rows(axes: Axes, rows: Sequence[Row], parts: Sequence[str]) -> None:
    """Draw a row per name."""
    most = max((sum(values.values()) for _, values in rows), default=1.0) or 1.0
    for number_of, part in enumerate(parts):
        lengths = [values.get(part, 0.0) for _, values in rows]
        lefts = [sum(values.get(before, 0.0) for before in parts[:number_of]) for _, values in rows]
        fill = FILLS[number_of % len(FILLS)]
        hatch = HATCHES[number_of % len(HATCHES)]
        axes.barh(
            range(len(rows)),
            lengths,
            0.7,
            lefts,
            color=fill,
            hatch=hatch,
            edgecolor="black",
            linewidth=0.5,
            label=part,
        )
        for place, (length, left) in enumerate(zip(lengths, lefts, strict=True)):
            if length > WIDE * most:
                axes.text(
                    left + length / 2,
                    place,
                    number(length),
                    ha="center",
                    va="center",
                    fontsize=6,
                    bbox=BACKING,
                )
    axes.set_yticks(range(len(rows)), [name for name, _ in rows])
    axes.invert_yaxis()
    axes.set_xlim(0, most * 1.02)
    axes.grid(visible=False, axis="y")


class Utilisation(Family):
    """How trainers spent their time: computing, waiting while engaged, idle, or away. A single arm
    with up to 24 trainers gets a row for each.
    """

    family: Literal["utilisation"] = "utilisation"
    needs_full: ClassVar[bool] = True
    measures: ClassVar[list[str]] = ["utilisation"]

    def draw(self, scene: Scene) -> Picture:
        trainers = _per_trainer(scene.arms[0]) if len(scene.arms) == 1 else []
        rows = trainers or [
            (arm.label, _means([each.shares for each in arm.activities])) for arm in scene.arms
        ]
        is_away = any(values.get("away") for _, values in rows)
        parts = [part for part in SHARES if part != "away" or is_away]
        figure, axes = panel(0.8 + 0.22 * max(3, len(rows)))
        draw_rows(
            axes,
            [
                (name, {part: 100 * share for part, share in values.items()})
                for name, values in rows
            ],
            parts,
        )
        axes.set_xlabel("share of simulated time (%)")
        word = "client" if scene.is_in_rounds else "trainer"
        if trainers:
            axes.set_ylabel(f"{word} (name)")
        legend_above(figure, axes, 4)
        who = f"{word}s of {scene.arms[0].name}" if trainers else f"mean over {word}s"
        who += "; waiting: selected, but not computing; idle: not selected"
        away = "; away: by trace or not there, and not computing" if "away" in parts else ""
        return Picture(figure, f"{who}; {describe_seeds(scene.arms)}{away}")


def _means(seeds: Sequence[Mapping[str, float]]) -> dict[str, float]:
    parts = dict.fromkeys(part for seed in seeds for part in seed)
    return {part: fmean(seed.get(part, 0.0) for seed in seeds) for part in parts}


def _per_trainer(arm: StyledArm) -> list[Row]:
    seeds = [activity.by_trainer for activity in arm.activities]
    return [(node, _means([seed[node] for seed in seeds if node in seed])) for node in seeds[0]]


def _draw_totals(rows: Sequence[Row], parts: Sequence[str], size: float, label: str) -> Figure:
    """Draw rows in a unit of this size, each with its total."""
    scaled = [(name, {part: x / size for part, x in values.items()}) for name, values in rows]
    figure, axes = panel(1.0 + 0.26 * max(2, len(rows)))
    draw_rows(axes, scaled, parts)
    totals = [sum(values.values()) for _, values in scaled]
    for place, total in enumerate(totals):
        annotate(axes, number(total), (total, place), (2, 0), va="center")
    axes.set_xlim(0, 1.16 * (max(totals) or 1.0))
    axes.set_xlabel(label)
    legend_above(figure, axes, 3)
    return figure


class Bytes(Family):
    """The bytes until the last evaluation by what was sent, mean over seeds."""

    family: Literal["bytes"] = "bytes"
    needs_full: ClassVar[bool] = True
    measures: ClassVar[list[str]] = ["traffic"]

    def draw(self, scene: Scene) -> Picture:
        rows = [(arm.label, _means([run.traffic for run in arm.runs])) for arm in scene.arms]
        parts = _in_order(rows, KINDS_SENT.values())
        runs = [run for arm in scene.arms for run in arm.runs]
        until = "the last evaluation" if all(run.curve.height for run in runs) else "the end"
        if any(run.last_cost.both is None for run in runs):
            raise ConfigError(
                "these runs have no records of traffic",
                "use runs with telemetry `full` (`--level full`)",
            )
        size, unit = QUANTITIES["bytes"].scale([sum(values.values()) for _, values in rows])
        return Picture(
            _draw_totals(rows, parts, size, f"bytes until {until} ({unit})"),
            f"bytes by what was sent, mean over {describe_seeds(scene.arms)}; at the end of a bar:"
            " its total",
        )


class CommitRules(Family):
    """The commits of a run by the rule that made them, mean over seeds."""

    family: Literal["commit_rules"] = "commit_rules"

    def draw(self, scene: Scene) -> Picture:
        rows = []
        for arm in scene.arms:
            counts = _means([run.commits_by_rule for run in arm.runs])
            rows.append((arm.label, {RULES.get(rule, rule): n for rule, n in counts.items()}))
        return Picture(
            _draw_totals(rows, _in_order(rows, RULES.values()), 1.0, "commits of a run (count)"),
            f"commits by the rule that made them, mean over {describe_seeds(scene.arms)}; at the"
            " end of a bar: its total",
        )


def _in_order(rows: Sequence[Row], usual: Iterable[str]) -> list[str]:
    found = {part for _, values in rows for part in values}
    return [part for part in dict.fromkeys([*usual, *sorted(found)]) if part in found]
