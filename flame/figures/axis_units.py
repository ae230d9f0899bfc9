"""Quantities on axes: their column, name, and suitable unit."""

from collections.abc import Sequence
from dataclasses import dataclass

from flame.cumulative_costs import COST_AXES, COUNT, SECONDS, Scale

ENOUGH = 3.0
"""A unit is used if the largest value is at least so many of it."""


@dataclass(frozen=True, slots=True)
class Quantity:
    """column: of a curve; words: on the axis, before the unit."""

    column: str
    words: str
    scales: tuple[Scale, ...]

    def scale(self, values: Sequence[float]) -> Scale:
        """Return the unit that suits the largest value."""
        most = max(values, default=0.0)
        return next(
            (scale for scale in reversed(self.scales) if most >= ENOUGH * scale[0]), self.scales[0]
        )

    def label(self, unit: str) -> str:
        """Return the axis label."""
        return f"{self.words} ({unit})" if unit else self.words


QUANTITIES = {
    "time": Quantity("time_s", "simulated time", SECONDS),
    "wall": Quantity("wall_s", "wall time", SECONDS),
    "commits": Quantity("commits", "commits", (COUNT[0],)),
    "rounds": Quantity("commits", "round", ((1.0, ""),)),
    "uploads": Quantity("uploads", "accepted uploads", COUNT[:2]),
} | {axis: Quantity(cost.column, cost.words, cost.scales) for axis, cost in COST_AXES.items()}


def number(value: float) -> str:
    """Format with three significant digits."""
    return f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}"
