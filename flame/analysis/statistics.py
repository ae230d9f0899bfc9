"""Statistics for tables and figures: means and medians over seeds, and percentiles.

Seeds are evaluated at different times. So each curve is interpolated linearly at all x values of
any seed, but only where all seeds have data.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import inf
from statistics import fmean, median, stdev
from typing import Self

import numpy as np
import polars as pl
from numpy.typing import ArrayLike, NDArray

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


# ---- A distribution as a hundred percentiles, which tables, figures and curve files share.


PERCENTS = np.arange(1, 101)


@dataclass(frozen=True, slots=True)
class Distribution:
    """count: of the values. unfinished: how many of them are only lower bounds.
    percentiles: the least values that 1 %, 2 %, ... 100 % don't exceed; empty without values.
    """

    count: int
    unfinished: int
    percentiles: tuple[float, ...]

    def __post_init__(self) -> None:
        if len(self.percentiles) != (len(PERCENTS) if self.count else 0):
            raise ValueError(f"it has {len(self.percentiles)} percentiles of {self.count} values")

    @classmethod
    def of(cls, values: ArrayLike, is_unfinished: ArrayLike = False) -> Self:
        """Kaplan and Meier's estimate: an unfinished value hands its weight on to the larger ones.

        To leave such values out, or to take them as they are, would make lengths look too short.
        """
        numbers = np.asarray(values, float)
        if not len(numbers):
            return cls(0, 0, ())
        is_open = np.broadcast_to(np.asarray(is_unfinished, bool), len(numbers))
        order = np.lexsort((is_open, numbers))
        at_risk = np.arange(len(numbers), 0, -1)
        reached = 1 - np.cumprod(1 - ~is_open[order] / at_risk)
        places = np.searchsorted(reached, PERCENTS / 100 - 1e-9).clip(max=len(numbers) - 1)
        rounded = (float(f"{value:.6g}") for value in numbers[order][places])
        return cls(len(numbers), int(is_open.sum()), tuple(rounded))

    def at(self, percent: int) -> float | None:
        """Return a percentile; None without values."""
        return self.percentiles[percent - 1] if self.percentiles else None


def pooled(seeds: Sequence[Distribution]) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    """Return the corners of the cumulative distribution, from 0 to 1. Seeds have equal weights."""
    values = np.sort([value for seed in seeds for value in seed.percentiles])
    if not len(values):
        return values, values
    return np.append(values[0], values), np.linspace(0, 1, len(values) + 1)
