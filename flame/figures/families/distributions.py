"""Cumulative distributions, a curve per arm: the busy shares of clients, their energy, how often
they took part, and the lengths of their engagements. A curve shows the fraction up to each value,
and the legend has the median.
"""

from collections.abc import Callable, Sequence
from statistics import fmean
from typing import ClassVar, Literal

from matplotlib.axes import Axes

from flame.analysis.measures import MEASURES
from flame.analysis.statistics import Distribution, OverSeeds, pooled
from flame.cumulative_costs import JOULES, SECONDS
from flame.errors import ConfigError
from flame.figures.axis_units import Quantity, number
from flame.figures.canvas import BACKING, annotate, draw_line
from flame.figures.families.family import Family
from flame.figures.figure_input import Picture, Scene, StyledArm, describe_seeds
from flame.figures.legends import entries_of

LENGTH = Quantity("length_s", "length of an engagement, simulated time", SECONDS)
ENERGY = Quantity("joules", "energy that a client has spent", JOULES)
WIDE = 30
"""Use a logarithmic axis if the longest value is so many times the shortest."""


class Busy(Family):
    """The share of its time that each client computes, and below that the server's busy share.

    The server's is measured if all runs are real. Else it is that of its modelled work, from
    `server.charge` and `eval.seconds`.
    """

    family: Literal["busy"] = "busy"
    needs_full: ClassVar[bool] = True

    def sketch(self, scene: Scene) -> Picture:
        is_real = all(run.run.world.kind == "real" for run in scene.runs)
        name = "server_busy_measured" if is_real else "server_busy"
        servers = [_mean(name, arm) for arm in scene.arms]
        has_server = any(share is not None for share in servers)
        lower = 0.25 + 0.16 * len(scene.arms)
        axes, *below = (
            scene.sheet.stack("a second pair for the server", 2, 2.2 + lower, (1.4, lower))
            if has_server
            else [scene.sheet.panel(2.3)]
        )
        for arm in scene.arms:
            seeds = [activity.busy for activity in arm.activities]
            median = _median(arm, "busy_median", lambda share: f"{number(100 * share)} %")
            _draw_cumulative(axes, arm, seeds, 0.01, scene.label(arm, median))
        axes.set_ylabel("share of clients (fraction)")
        axes.set_xlim(-2, 102)
        (axes, *below)[-1].set_xlabel("busy share of the time (%)")
        if has_server:
            _draw_servers(below[0], scene.arms, servers)
            server = f"Bars are the server's {'measured' if is_real else 'modelled'} work."
        else:
            server = "These runs model no time for the server."
        told = ["Curves show the share of the time that each client computes.", server]
        return Picture(
            [axes, *below], [*told, describe_seeds(scene.arms)], entries=entries_of(axes)
        )


def _draw_servers(axes: Axes, arms: Sequence[StyledArm], shares: Sequence[float | None]) -> None:
    for place, (arm, share) in enumerate(zip(arms, shares, strict=True)):
        percent = 100 * (share or 0.0)
        axes.barh(place, percent, 0.7, color=arm.look.fill, edgecolor=arm.look.ink)
        text = f"{arm.name}: " + ("not modelled" if share is None else f"{number(percent)} %")
        inside = {"ha": "right", "bbox": BACKING} if percent > 55 else {}
        annotate(axes, text, (percent, place), (-3 if inside else 2, 0), va="center", **inside)
    axes.set_yticks([])
    axes.invert_yaxis()
    axes.set_ylabel("server")


class Engagements(Family):
    """How long a selected client is engaged: until it is free after its update, or after its
    last one if the selector keeps the cohort.
    """

    family: Literal["engagements"] = "engagements"
    needs_full: ClassVar[bool] = True

    def sketch(self, scene: Scene) -> Picture:
        seeds = [[activity.engagement_s for activity in arm.activities] for arm in scene.arms]
        every = [seed for arm in seeds for seed in arm]
        lengths = [length for seed in every for length in seed.percentiles if length]
        is_wide = bool(lengths) and max(lengths) > WIDE * min(lengths)
        size, unit = LENGTH.scale([] if is_wide else lengths)
        axes = scene.sheet.panel(2.3)
        for arm, its in zip(scene.arms, seeds, strict=True):
            is_bound = any(2 * seed.unfinished > seed.count for seed in its)
            median = _median(arm, "engagement_median", _duration, "at least " if is_bound else "")
            _draw_cumulative(axes, arm, its, size, scene.label(arm, median))
        if is_wide:
            axes.set_xscale("log")
        axes.set_xlabel(LENGTH.label(unit))
        axes.set_ylabel("share of engagements (fraction)")
        unfinished, count = sum(s.unfinished for s in every), sum(s.count for s in every)
        told = ["An engagement lasts from the selection of a client until it is free again."]
        if unfinished:
            told.append(
                f"Of {count} engagements, {unfinished} outlasted their run, and count as lower"
                " bounds (Kaplan-Meier)."
            )
        return Picture([axes], [*told, describe_seeds(scene.arms)], entries=entries_of(axes))


class ClientEnergy(Family):
    """The joules that each client has spent by the end of its run, from `hardware` or `watts`."""

    family: Literal["client_energy"] = "client_energy"
    needs_full: ClassVar[bool] = True

    def sketch(self, scene: Scene) -> Picture:
        seeds = [[each.joules for each in arm.activities if each.joules] for arm in scene.arms]
        for arm, its in zip(scene.arms, seeds, strict=True):
            if len(its) < len(arm.runs):
                raise ConfigError(
                    f"the runs of `{arm.name}` haven't recorded each client's joules",
                    "run them with this version, and with `hardware` that has `watts`",
                )
        size, unit = ENERGY.scale([seed.percentiles[-1] for its in seeds for seed in its])
        axes = scene.sheet.panel(2.3)
        for arm, its in zip(scene.arms, seeds, strict=True):
            median = fmean(seed.at(50) or 0.0 for seed in its) / size
            label = scene.label(arm, f", median {number(median)} {unit}")
            _draw_cumulative(axes, arm, its, size, label)
        told = (
            "Energy counts until the end of a run, also that of clients that were never selected."
        )
        return _over_clients(scene, axes, ENERGY.label(unit), told)


class Participation(Family):
    """How many jobs each client got. A client that was never selected counts with none."""

    family: Literal["participation"] = "participation"
    needs_full: ClassVar[bool] = True

    def sketch(self, scene: Scene) -> Picture:
        axes = scene.sheet.panel(2.3)
        for arm in scene.arms:
            seeds = [each.assignments for each in arm.activities if each.assignments]
            if len(seeds) < len(arm.runs):
                raise ConfigError(
                    f"the saved curves of `{arm.name}` don't say how often clients were selected",
                    "save them again with `flame export curve`",
                )
            median = fmean(seed.at(50) or 0.0 for seed in seeds)
            label = scene.label(arm, f", lower median {number(median)}")
            _draw_cumulative(axes, arm, seeds, 1.0, label)
        told = "Dropped jobs count, and so do clients that were never selected."
        return _over_clients(scene, axes, "jobs of a client (count)", told)


def _over_clients(scene: Scene, axes: Axes, label: str, told: str) -> Picture:
    axes.set(xlabel=label, ylabel="share of clients (fraction)")
    return Picture([axes], [told, describe_seeds(scene.arms)], entries=entries_of(axes))


def _draw_cumulative(
    axes: Axes, arm: StyledArm, seeds: Sequence[Distribution], size: float, label: str
) -> None:
    values, shares = pooled(seeds)
    draw_line(axes, values / size, shares, arm.look, label, drawstyle="steps-post")
    axes.set_ylim(0, 1.02)


def _mean(measure: str, arm: StyledArm) -> float | None:
    return OverSeeds(map(MEASURES[measure].value, arm.runs)).mean


def _median(arm: StyledArm, measure: str, text: Callable[[float], str], before: str = "") -> str:
    """Return for a legend the number that tables have: the mean of the seeds' medians."""
    median = _mean(measure, arm)
    return "" if median is None else f", median {before}{text(median)}"


def _duration(seconds: float) -> str:
    size, unit = LENGTH.scale([seconds])
    return f"{number(seconds / size)} {unit}"
