"""Stacked bars, a row per arm: how clients spent their time, bytes by kind, and commits by rule.

Parts differ in grey, and from the fourth on also in hatch,
so that colours always stand for arms.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from statistics import fmean
from typing import Any, ClassVar, Literal

from flame.analysis.costs.ledger import KINDS_SENT
from flame.analysis.costs.time_breakdown import SHARES
from flame.errors import ConfigError
from flame.figures.anonymization import hide
from flame.figures.arm_styles import HATCHES
from flame.figures.axis_units import QUANTITIES, number
from flame.figures.canvas import BACKING, Sheet, annotate
from flame.figures.families.family import Family
from flame.figures.figure_input import Picture, Scene, StyledArm, describe_seeds
from flame.figures.legends import entries_of

FILLS = ("#4d4d4d", "#b3b3b3", "#ffffff", "#969696", "#efefef", "#d9d9d9")
PLAIN = 3
"""So many parts need no hatch."""

RULES = {"natural": "variance gate", "plateau": "plateau", "cap": "cap", "pool_size": "pool size"}
"""The words for the reasons of commits."""

Row = tuple[str, Mapping[str, float]]
"""A name, and the length of each part."""


def draw_rows(sheet: Sheet, height: float, rows: Sequence[Row], parts: Sequence[str]) -> Picture:
    """Draw a row per name. height: in inches."""
    axes, inner = sheet.panel(height), []
    known = [] if sheet.parts is None else sheet.parts
    known += [part for part in parts if part not in known]
    lefts = [0.0] * len(rows)
    for part in parts:
        lengths, turn = [values.get(part, 0.0) for _, values in rows], known.index(part)
        hatch = HATCHES[1 + (turn - PLAIN) % (len(HATCHES) - 1)] if turn >= PLAIN else ""
        fill: dict[str, Any] = {
            "color": FILLS[turn % len(FILLS)],
            "hatch": hatch,
            "edgecolor": "black",
        }
        bars = axes.barh(range(len(rows)), lengths, 0.7, lefts, lw=0.5, label=part, **fill)
        ink = {"color": "black" if turn else "white", "bbox": BACKING if hatch else None}
        for bar, length in zip(bars, lengths, strict=True):
            middle = {"ha": "center", "va": "center_baseline"}
            value = annotate(axes, number(length), bar.get_center(), (0, 0), **middle, **ink)
            inner.append((value, bar))
        lefts = [left + length for left, length in zip(lefts, lengths, strict=True)]
    axes.set_yticks(range(len(rows)), [name for name, _ in rows])
    axes.invert_yaxis()
    axes.set_xlim(0, 1.02 * (max(lefts, default=0.0) or 1.0))
    axes.grid(visible=False, axis="y")
    return Picture([axes], entries=entries_of(axes), inner=inner)


class Utilisation(Family):
    """How clients spent their time: computing, waiting while engaged, idle, or away. A single arm
    with up to 24 clients gets a row for each.
    """

    family: Literal["utilisation"] = "utilisation"
    needs_full: ClassVar[bool] = True

    def sketch(self, scene: Scene) -> Picture:
        clients = _per_client(scene.arms[0]) if len(scene.arms) == 1 else []
        rows = clients or [
            (scene.label(arm), _means([each.shares for each in arm.activities]))
            for arm in scene.arms
        ]
        is_away = any(values.get("away") for _, values in rows)
        parts = [part for part in SHARES if part != "away" or is_away]
        percents = [(name, {part: 100 * x for part, x in row.items()}) for name, row in rows]
        picture = draw_rows(scene.sheet, 0.8 + 0.22 * max(3, len(rows)), percents, parts)
        picture.axes[0].set_xlabel("share of simulated time (%)")
        if clients:
            picture.axes[0].set_ylabel("client (name)")
        who = f"the clients of {scene.arms[0].name}" if clients else "means over the clients"
        told = [
            f"Bars are {who}.",
            "A waiting client is selected but doesn't compute, and an idle one isn't selected.",
            *(["One that is away is offline or has left, and doesn't compute."] if is_away else []),
        ]
        return replace(picture, sentences=[*told, describe_seeds(scene.arms)])


def _means(seeds: Sequence[Mapping[str, float]]) -> dict[str, float]:
    parts = dict.fromkeys(part for seed in seeds for part in seed)
    return {part: fmean(seed.get(part, 0.0) for seed in seeds) for part in parts}


def _per_client(arm: StyledArm) -> list[Row]:
    seeds = [activity.by_trainer for activity in arm.activities]
    return [(node, _means([seed[node] for seed in seeds if node in seed])) for node in seeds[0]]


def _draw_totals(
    scene: Scene, rows: Sequence[Row], parts: Sequence[str], size: float, label: str, what: str
) -> Picture:
    """Draw rows in a unit of this size, each with its total. what: they show, for the caption."""
    scaled = [(name, {part: x / size for part, x in values.items()}) for name, values in rows]
    picture = draw_rows(scene.sheet, 1.0 + 0.26 * max(2, len(rows)), scaled, parts)
    for place, total in enumerate(sum(values.values()) for _, values in scaled):
        annotate(picture.axes[0], number(total), (total, place), (2, 0), va="center_baseline")
    picture.axes[0].set_xlabel(label)
    told = f"Bars are the mean {what}, and have their totals at their ends."
    return replace(picture, sentences=[told, describe_seeds(scene.arms)])


class Bytes(Family):
    """The bytes until the last evaluation by what was sent, mean over seeds."""

    family: Literal["bytes"] = "bytes"
    needs_full: ClassVar[bool] = True
    _shows_evaluations: ClassVar[bool] = True
    columns: ClassVar[tuple[str | None, ...]] = ("bytes",)

    def sketch(self, scene: Scene) -> Picture:
        rows = [(scene.label(arm), _means([run.traffic for run in arm.runs])) for arm in scene.arms]
        parts = _in_order(rows, KINDS_SENT.values())
        until = "the last evaluation" if all(run.curve.height for run in scene.runs) else "the end"
        if any(run.last_cost.both is None for run in scene.runs):
            raise ConfigError(
                "these runs have no records of traffic",
                "use runs with telemetry `full` (`--level full`)",
            )
        size, unit = QUANTITIES["bytes"].scale([sum(values.values()) for _, values in rows])
        label = f"bytes until {until} ({unit})"
        return _draw_totals(scene, rows, parts, size, label, "bytes by what was sent")


class CommitRules(Family):
    """The commits of a run by the rule that made them, mean over seeds."""

    family: Literal["commit_rules"] = "commit_rules"

    def sketch(self, scene: Scene) -> Picture:
        rows = []
        for arm in scene.arms:
            counts = _means([run.commits_by_rule for run in arm.runs])
            named = {RULES.get(rule) or hide(rule, scene.aliases): n for rule, n in counts.items()}
            rows.append((scene.label(arm), named))
        parts, what = _in_order(rows, RULES.values()), "commits by the rule that made them"
        return _draw_totals(scene, rows, parts, 1.0, "commits of a run (count)", what)


def _in_order(rows: Sequence[Row], usual: Iterable[str]) -> list[str]:
    found = {part for _, values in rows for part in values}
    return [part for part in dict.fromkeys([*usual, *sorted(found)]) if part in found]
