"""Slow drift between two series of positive values: the slope of the logarithm of their ratio.

A constant factor isn't a drift. Neighbouring values depend on each other, and a t-test would find
drift in every pair of correlated series. So the null distribution comes from permuting blocks of
the series. The length of a block is computed after removing the slope, which would look like
correlation.
"""

from math import cbrt, ceil, factorial

import numpy as np
from numpy.typing import ArrayLike, NDArray

from parity.measures.statistics import ALPHA, CELLS, DRAWS, block_length, chance_of
from parity.plot_data import SampleExhibit
from parity.rung import Measure

PER = 100
"""Slopes are given per this many values."""

LEAST = 10
"""Shorter series get no verdict."""

Array = NDArray[np.float64]


def log_ratio(real: ArrayLike, sim: ArrayLike) -> Array:
    """Return log(real / sim) for each pair of values."""
    return np.log(np.asarray(real, np.float64)) - np.log(np.asarray(sim, np.float64))


def slope(series: Array) -> float:
    """Return the least-squares slope per `PER` values; 0 for fewer than two values."""
    return float(_slopes(series[None, :])[0]) if series.size > 1 else 0.0


def drift(real: ArrayLike, sim: ArrayLike, tol: float, *, name: str = "drift") -> Measure:
    """Return the absolute slope of the log ratio as a measure.

    Raises ValueError for an empty series.
    """
    ratio = log_ratio(real, sim)
    n = ratio.size
    if n == 0:
        raise ValueError("a slope needs at least one value")
    beside = ratio - slope(ratio) / PER * np.arange(n)
    block = block_length(beside, np.zeros(n), aligned=True)
    effect = abs(slope(ratio))
    null = np.abs(_permuted_slopes(ratio, block)) if n > 1 else np.zeros(1)
    critical = float(np.quantile(null, 1 - ALPHA, method="higher"))
    blocks = ceil(n / block)
    attainable = 1.0 if n < LEAST else max(2 / factorial(min(blocks, 20)), 1 / (DRAWS + 1))
    p = chance_of(null, effect)
    needs = max(
        n + 1, LEAST, 6 * block if attainable > ALPHA else 0, ceil(n * cbrt(critical / tol) ** 2)
    )
    samples = SampleExhibit(np.asarray(real, np.float64), np.asarray(sim, np.float64), aligned=True)
    return Measure(name, effect, tol, n, critical, max(p, attainable), attainable, needs, samples)


def _slopes(rows: Array) -> Array:
    """The slope of each row."""
    places = np.arange(rows.shape[1]) - (rows.shape[1] - 1) / 2
    return np.asarray(PER * (rows @ places) / (places @ places))


def _permuted_slopes(series: Array, block: int) -> Array:
    """Return the slopes of `series` after `DRAWS` permutations of its blocks."""
    generator = np.random.Generator(np.random.Philox(key=series.size))
    rows = max(1, CELLS // series.size)
    draws = [min(rows, DRAWS - start) for start in range(0, DRAWS, rows)]
    return np.concatenate(
        [_slopes(series[_orders(generator, series.size, block, count)]) for count in draws]
    )


def _orders(generator: np.random.Generator, n: int, block: int, draws: int) -> NDArray[np.intp]:
    """Return `draws` permutations of n values in blocks, shape (draws, n)."""
    starts = np.arange(0, n, block)
    drawn = generator.permuted(np.broadcast_to(starts, (draws, starts.size)), axis=1)
    places = (drawn[:, :, None] + np.arange(block)).reshape(draws, -1)
    return places[places < n].reshape(draws, n)
