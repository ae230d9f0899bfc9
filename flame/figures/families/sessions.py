"""Distribution of the length of sessions, in which a client is online, or of their uploads.

A curve shows the fraction of sessions up to each value. Sessions that began before the run or ended
after it have an unknown length, and are only counted in the caption.
"""

from typing import ClassVar, Literal

import numpy as np
import polars as pl

from flame.analysis.sessions import sessions
from flame.cumulative_costs import SECONDS
from flame.errors import ConfigError
from flame.figures.axis_units import Quantity
from flame.figures.canvas import draw_line
from flame.figures.families.family import Family
from flame.figures.figure_input import Picture, Scene, describe_seeds
from flame.figures.legends import entries_of

LENGTH = Quantity("length_s", "length of a session, simulated time", SECONDS)
WIDE = 100
"""Use a logarithmic axis if the longest session is so many times the shortest."""


class Sessions(Family):
    """of: what to show."""

    family: Literal["sessions"] = "sessions"
    of: Literal["length", "uploads"] = "length"
    needs_full: ClassVar[bool] = True

    def sketch(self, scene: Scene) -> Picture:
        tables = {arm.key: pl.concat([sessions(run) for run in arm.runs]) for arm in scene.arms}
        shown = {
            key: table.filter(~pl.col("cut")) if self.of == "length" else table
            for key, table in tables.items()
        }
        if not any(table.height for table in shown.values()):
            raise ConfigError(
                "no session began and ended within these runs",
                "use runs whose clients go offline, or `of: uploads`; `family: engagements` shows"
                " how long selected clients are tied up",
            )
        column = "length_s" if self.of == "length" else "uploads"
        longest = [float(table[column].max()) for table in shown.values() if table.height]  # type: ignore[arg-type]
        size, unit = LENGTH.scale(longest) if self.of == "length" else (1.0, "count")
        axes = scene.sheet.panel()
        for arm in scene.arms:
            values = np.sort(shown[arm.key][column].to_numpy()) / size
            shares = np.arange(1, len(values) + 1) / max(1, len(values))
            label = scene.label(arm, f", {len(values)} sessions")
            draw_line(axes, values, shares, arm.look, label, drawstyle="steps-post")
        shortest = [float(table[column].to_numpy().min()) for table in shown.values() if len(table)]
        if self.of == "length" and max(longest) > WIDE * min(shortest):
            axes.set_xscale("log")
        axes.set_ylim(0, 1.02)
        axes.set_xlabel(
            LENGTH.label(unit) if self.of == "length" else "accepted uploads of a session (count)"
        )
        axes.set_ylabel("share of sessions (fraction)")
        held = sum(table.height for table in tables.values())
        left = held - sum(table.height for table in shown.values())
        told = ["In a session, a client is online.", describe_seeds(scene.arms)]
        if self.of == "length":
            told.append(
                f"Of {held} sessions, {left} were cut by the run and are left out. Long ones are"
                " cut most often, so a shorter run shows shorter sessions."
            )
        return Picture([axes], told, entries=entries_of(axes))
