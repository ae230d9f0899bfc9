"""Draws forecast against real time."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np
from matplotlib.figure import Figure

from flame.errors import ConfigError

BAND = 0.05
Point = tuple[Sequence[float], Sequence[float]]
"""Real and forecast seconds, each as median, lowest and highest."""


def plot(groups: Mapping[str, Sequence[Point]], file: Path) -> None:
    """Draw the points, in a colour for each group. Raises ConfigError."""
    figure = Figure(figsize=(4.8, 4.8), layout="constrained")
    axes, top = figure.subplots(), 0.0
    for name, checked in groups.items():
        if checked:
            real, made = np.array(checked).transpose(1, 2, 0)
            ranges = abs(made[1:] - made[0]), abs(real[1:] - real[0])
            label = name.replace("$", r"\$")
            axes.errorbar(real[0], made[0], *ranges, "o", markersize=4, linewidth=1, label=label)
            top = max(top, 1.05 * np.max(checked))
    if not top:
        raise ConfigError(
            "`--plot` compares forecasts with real runs, but there is none of these conditions",
            "make one with `flame run --free`, or name its folder with `--runs`",
        )
    line = np.array([0, top])
    within = f"within {100 * BAND:.0f} %"
    axes.fill_between(line, (1 - BAND) * line, (1 + BAND) * line, color="0.9", label=within)
    axes.plot(line, line, color="0.5", linewidth=0.6, zorder=1)
    axes.set(xlim=line, ylim=line, xlabel="real time (s)", ylabel="forecast (s)", aspect="equal")
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(frameon=False, loc="upper left")
    try:
        figure.savefig(file, dpi=130)
    except (OSError, ValueError) as error:
        raise ConfigError(f"`{file}` can't be written: {error}", "give another file") from None
