"""Combines several seeds: the mean of a number, and of curves with a band from lowest to highest.

Seeds are evaluated at different times. So each curve is interpolated linearly at all x values of
any seed, but only where all seeds have data.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import inf
from statistics import fmean, median, stdev

import numpy as np
import polars as pl

SCHEMA = {"x": pl.Float64(), "mean": pl.Float64(), "low": pl.Float64(), "high": pl.Float64()}


class OverSeeds:
    """One number of each seed of an arm; None where a seed has none, as if it missed a target.

    Then there is no mean, since that of the remaining seeds would flatter the arm.
    """

    def __init__(self, values: Iterable[float | None]) -> None:
        every = list(values)
        self.known = [value for value in every if value is not None]
        self.seeds = len(every)
        self.mean = fmean(self.known) if self.known and len(self.known) == self.seeds else None

    def instead_of_mean(self, word: str) -> str:
        """Say that seeds have no value: `never`, or `never in 1 of 3`."""
        missing = self.seeds - len(self.known)
        return f"{word} in {missing} of {self.seeds}" if self.known else word

    @property
    def deviation(self) -> float | None:
        """The sample standard deviation; None without a mean, or for a single value."""
        return stdev(self.known) if self.mean is not None and len(self.known) > 1 else None


@dataclass(frozen=True, slots=True)
class MedianCost:
    """The median cost to a target, in which a seed that missed it counts as infinite.

    missed: how many seeds did.
    is_bound: one of them ended so early that it might have lowered the median by going on.
    """

    value: float
    missed: int
    is_bound: bool


def medians(
    costs: Sequence[Sequence[float | None]], spent: Sequence[Sequence[float]]
) -> list[MedianCost | None]:
    """Return the median of each arm if one has that but no mean, and else nothing.

    Means beside medians would be unfair, since costs are skewed. An arm has a median only if most
    of its seeds reached the target.

    costs: for each arm, those of its seeds; None where one has missed, or didn't record the cost.
    spent: for each arm, what its seeds that missed had spent at their end. Empty if the
        values are no costs to a target.
    """
    found = [*map(_median, map(OverSeeds, costs), spent, strict=False)]
    return found if any(each and each.missed for each in found) else []


def _median(costs: OverSeeds, spent: Sequence[float]) -> MedianCost | None:
    if len(costs.known) + len(spent) != costs.seeds or len(spent) >= len(costs.known):
        return None
    most = median([*costs.known, *[inf] * len(spent)])
    return MedianCost(most, len(spent), median([*costs.known, *spent]) < most)


def last_cost(curve: pl.DataFrame, column: str) -> float:
    """Return what a run is known to have spent."""
    return (curve[column][-1] or 0.0) if curve.height and column in curve else 0.0


def band(curves: Sequence[pl.DataFrame], x: str, y: str) -> pl.DataFrame:
    """Return (x, mean, low, high) over the range that all curves have. Missing values are
    ignored.
    """
    known = [
        curve.select(pl.col(x).cast(pl.Float64), pl.col(y).cast(pl.Float64))
        .drop_nulls()
        .unique(x, keep="last")
        .sort(x)
        for curve in curves
    ]
    if not known or any(not curve.height for curve in known):
        return pl.DataFrame(schema=SCHEMA)
    low, high = max(curve[x].item(0) for curve in known), min(curve[x].item(-1) for curve in known)
    places = np.unique(np.concatenate([curve[x].to_numpy() for curve in known]))
    places = places[(places >= low) & (places <= high)]
    values = np.array(
        [np.interp(places, curve[x].to_numpy(), curve[y].to_numpy()) for curve in known]
    )
    return pl.DataFrame(
        {"x": places, "mean": values.mean(0), "low": values.min(0), "high": values.max(0)},
        schema=SCHEMA,
    )


def band_over_peak(curves: Sequence[pl.DataFrame], x: str, y: str) -> pl.DataFrame:
    """Return a `band` over a peak, such as that of memory, with the last y at each of its values.

    A peak soon stops growing, so seeds may have no x in common. They are matched by their commits.
    """
    peaks = band(curves, "commits", x).select(commits="x", x="mean")
    values = band(curves, "commits", y).rename({"x": "commits"})
    matched = peaks.join(values, "commits", maintain_order="left").drop("commits")
    return matched.unique("x", keep="last", maintain_order=True)
