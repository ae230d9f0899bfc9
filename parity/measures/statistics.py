"""Two-sample statistics for short and dependent series.

A tolerance alone isn't a test: KS <= 0.2 fails 98 % of equal pairs at n = 10, and passes large
shifts at n = 1000. So each Measure has the effect, the tolerance, n, the critical value for equal
distributions, and the n that would be needed. The null distribution comes from permuting *blocks*,
because the cycles of a run depend on each other. The table for independent values would reject 8,
34, 76 % of equal AR(1) pairs at phi 0.5, 0.8, 0.95 (nominal: 5 %).

- For aligned series, with one value per bin or evaluation in both runs, real and sim are exchanged
  within blocks. Trends that both runs share cancel.
- For others, the blocks of both runs are pooled and distributed again.

The length of a block is the AR(1) plug-in of Carlstein (Annals of Statistics, 1986), with at most
`BLOCKS` blocks. Sums over blocks are permuted, so a million values cost as much as a thousand. A
few blocks can't give a small p, so a short or strongly dependent series never gets a verdict. The
random numbers are fixed, so the same telemetry always gives the same report.

**Verdict** (`outcome`): FAIL when the effect exceeds its tolerance, and neither chance (Holm over
all enforced measures) nor the replicate floor explains it. PASS when the effect is within its
tolerance, and a larger one would have been noticed. Otherwise neither.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import cbrt, ceil, comb
from typing import Protocol

import numpy as np
from numpy.typing import ArrayLike, NDArray

from parity.plot_data import SampleExhibit
from parity.rung import Finding, Measure, failed, passed, skipped

ALPHA = 0.01
"""The level of the test for chance, over all measures together."""
DRAWS = 9_999
"""Number of permutations: enough for Holm's procedure with a hundred measures."""
LOOK = 999
"""Number of permutations of a first estimate. If its p is far above ALPHA, it is good enough."""
CELLS = 4_000_000
"""Cells of one slice of the permutation matrix, which bounds memory."""
BLOCKS = 500
"""The largest number of blocks per run."""
GRID = 256
"""Largest number of points at which the KS distance of a permutation is evaluated.

They are quantiles of the pooled values.
"""

Array = NDArray[np.float64]
Places = NDArray[np.int64]
Shuffle = Callable[[np.random.Generator, int], NDArray[np.bool_]]
"""(generator, draws) -> which blocks belong to the real run in each draw, shape (draws, blocks)."""


class EffectSize(Protocol):
    """An effect that is a function of the means of some features of the values.

    That makes permutations cheap: they only need the sums of the features in each block.
    """

    def sums(self, values: Array, block: Places, grid: int | None) -> Array:
        """Return the sums of the features in each block, shape (blocks, features).

        block: number of the block of each value.
        grid: largest number of points at which a feature is evaluated; None for all.
        """
        ...

    def effect(self, real: Array, sim: Array) -> Array:
        """Return the effect of each draw.

        real, sim: means of the features, shape (draws, features).
        """
        ...


def ks(
    real: ArrayLike,
    sim: ArrayLike,
    tol: float,
    *,
    name: str = "KS",
    aligned: bool = False,
    slack: float = 0.0,
) -> Measure:
    """Return the Kolmogorov-Smirnov distance between two samples.

    slack: values that differ by no more than this count as equal. Without it, a jitter of one
        millisecond gives the largest possible distance if all values are equal.

    Raises ValueError for an empty sample.
    """
    return _measure(name, Ks(slack), _array(real), _array(sim), tol=tol, aligned=aligned)


def distance(real: ArrayLike, sim: ArrayLike) -> float:
    """Return the Kolmogorov-Smirnov distance as a number, without a test.

    Raises ValueError for an empty sample.
    """
    one, two = _array(real), _array(sim)
    return _effect(Ks(0.0), one, two)


def variation(real: ArrayLike, sim: ArrayLike, tol: float, *, name: str = "TVD") -> Measure:
    """Return the total variation distance between the frequencies of classes.

    real, sim: the class of each observation, as a number.

    Raises ValueError for an empty sample.
    """
    return _measure(name, Variation(), _array(real), _array(sim), tol=tol, aligned=False)


def mean(
    real: ArrayLike,
    sim: ArrayLike,
    tol: float,
    *,
    name: str = "mean",
    relative: bool = False,
    aligned: bool = False,
) -> Measure:
    """Return the absolute difference of the means.

    relative: divide it by the mean of the real run.
    aligned: value i of one run belongs to value i of the other.

    Raises ValueError for an empty sample.
    """
    one, two = _array(real), _array(sim)
    scale = abs(float(one.mean())) if relative else 1.0
    return _measure(name, MeanDifference(scale or 1.0), one, two, tol=tol, aligned=aligned)


def gap(real: ArrayLike, sim: ArrayLike, tol: float, *, name: str = "mean gap") -> Measure:
    """Return the mean absolute difference of two aligned series.

    Its p and critical value are those of the difference of the means.
    """
    difference = _array(real) - _array(sim)
    bias = _measure(name, MeanDifference(1.0), _array(real), _array(sim), tol=tol, aligned=True)
    return replace(bias, effect=float(np.abs(difference).mean()))


def ratio(
    real: tuple[ArrayLike, ArrayLike],
    sim: tuple[ArrayLike, ArrayLike],
    tol: float,
    *,
    name: str = "ratio",
) -> Measure:
    """Return the absolute difference of two ratios of means.

    real, sim: (numerators, denominators) of each run, all aligned.

    Its p and critical value are those of the linear approximation.
    """
    (up, down), (other_up, other_down) = (tuple(map(_array, side)) for side in (real, sim))
    both = float((up.mean() + other_up.mean()) / (down.mean() + other_down.mean()))
    parts = [(one - both * two) / two.mean() for one, two in ((up, down), (other_up, other_down))]
    chance = _measure(name, MeanDifference(1.0), *parts, tol=tol, aligned=True)
    effect = abs(float(up.mean() / down.mean() - other_up.mean() / other_down.mean()))
    return replace(chance, effect=effect)


def quantile_share(values: ArrayLike, limit: float, share: float) -> tuple[int, float]:
    """Return how many `values` exceed `limit`, and the probability of at least so many.

    share: the probability with which a single value may exceed the limit.
    """
    array = _array(values)
    over = int(np.count_nonzero(array > limit))
    if over == 0:
        return 0, 1.0
    from scipy.special import bdtrc  # half a second of imports, which most reports don't need

    return over, float(bdtrc(over - 1, array.size, share))


def judge_tail(
    text: str, effect: float, tol: float, n: int, *, over: str, chance: float
) -> Finding:
    """Judge a high percentile. One beyond its tolerance fails only if chance doesn't explain it.

    over, chance: the values beyond the limit in words, and their probability (`quantile_share`).
    """
    if effect <= tol:
        return passed(text, effect=effect, tol=tol, n=n)
    if chance > ALPHA:
        return skipped(f"{over} can be chance (p {chance:.2f}); {text}", n=n)
    return failed(f"{over}; {text}", effect=effect, tol=tol, n=n)


def holm(chances: Sequence[float], alpha: float = ALPHA) -> list[bool]:
    """Return which hypotheses Holm's step-down procedure rejects at level `alpha`.

    chances: p of each hypothesis.

    Source: Holm, Scandinavian Journal of Statistics, 1979.
    """
    order = sorted(range(len(chances)), key=lambda index: chances[index])
    rejected = [False] * len(chances)
    for step, index in enumerate(order):
        if chances[index] > alpha / (len(chances) - step):
            break
        rejected[index] = True
    return rejected


def outcome(measure: Measure, rejected: bool, floor: float = 0.0) -> bool | None:
    """Return True for a pass, False for a failure, None if the data don't suffice.

    rejected: whether Holm's procedure rejects equality.
    floor: largest effect among replicates, 0 without any.
    """
    if measure.effect > measure.tol:
        return False if rejected and measure.effect > floor else None
    seen = measure.attainable <= ALPHA and max(measure.critical, floor) <= measure.tol
    return True if seen else None


def block_length(real: Array, sim: Array, aligned: bool) -> int:
    """Return the number of values per block: 1.5 (2 rho / (1 - rho^2))^(2/3) n^(1/3).

    rho is the lag-1 correlation of the permuted series, with Kendall's correction for small n. The
    factor 1.5 was chosen on pairs of equal AR(1) series with phi 0, 0.5, 0.8 and 0.95, and n from
    30 to 200: at ALPHA 0.01, 0 to 2.5 % of them are rejected.
    """
    n = min(real.size, sim.size)
    rho = _lag_one(real - sim) if aligned else max(_lag_one(real), _lag_one(sim))
    rho = min(max(rho + (1 + 3 * rho) / n, 0.0), 0.97)
    return min(max(1, ceil(1.5 * cbrt(n * (2 * rho / (1 - rho * rho)) ** 2))), n)


def _lag_one(series: Array) -> float:
    centred = series - series.mean()
    power, rounding = float(centred @ centred), 1e-24 * float(series @ series)
    return float(centred[1:] @ centred[:-1]) / power if power > rounding else 0.0


def _array(values: ArrayLike) -> Array:
    array = np.asarray(values, dtype=np.float64)
    if array.size == 0:
        raise ValueError("a statistic needs at least one value")
    return array


def _measure(
    name: str, statistic: EffectSize, real: Array, sim: Array, *, tol: float, aligned: bool
) -> Measure:
    block = max(block_length(real, sim, aligned), ceil(max(real.size, sim.size) / BLOCKS))
    one, two = (np.arange(side.size) // block for side in (real, sim))
    many = int(one[-1]) + 1, int(two[-1]) + 1
    places, values = np.concatenate([one, many[0] + two]), np.concatenate([real, sim])
    shuffle = partial(_swap_sides, many[0]) if aligned else partial(_redistribute_blocks, *many)
    effect = _effect(statistic, real, sim)
    null = _null(statistic, values, places, shuffle, LOOK)
    if chance_of(null, effect) <= 2 * ALPHA:
        null = _null(statistic, values, places, shuffle, DRAWS)
    attainable = max(_attainable(*many, aligned), 1 / (DRAWS + 1))
    critical, p = float(np.quantile(null, 1 - ALPHA, method="higher")), chance_of(null, effect)
    n = min(real.size, sim.size)
    needs = _needs(n, block, critical, tol, attainable)
    return Measure(
        name,
        effect,
        tol,
        n,
        critical,
        max(p, attainable),
        attainable,
        needs,
        SampleExhibit(real, sim, aligned),
    )


def chance_of(null: Array, effect: float) -> float:
    """Return the probability of an effect at least as large under permutation."""
    return float((1 + (null >= effect - 1e-12).sum()) / (1 + null.size))


def _effect(statistic: EffectSize, real: Array, sim: Array) -> float:
    sides = np.repeat([0, 1], [real.size, sim.size])
    means = statistic.sums(np.concatenate([real, sim]), sides, None) / np.array(
        [[real.size], [sim.size]]
    )
    return float(statistic.effect(means[:1], means[1:])[0])


def _needs(n: int, block: int, critical: float, tol: float, attainable: float) -> int:
    """Return the sample size at which a difference of `tol` would be noticed.

    Critical values shrink as 1/sqrt(n), and a test needs at least eight blocks to reject.
    """
    blocks = 8 * block if attainable > ALPHA else 0
    return max(n + 1, blocks, ceil(n * (critical / tol) ** 2))


def _null(
    statistic: EffectSize, values: Array, places: Places, shuffle: Shuffle, many: int
) -> Array:
    """Return the effects of `many` permutations of the blocks."""
    generator = np.random.Generator(np.random.Philox(key=values.size))
    sums, counts = statistic.sums(values, places, GRID), np.bincount(places).astype(np.float64)
    rows = max(1, CELLS // max(sums.shape))
    draws = [min(rows, many - start) for start in range(0, many, rows)]
    return np.concatenate(
        [_resample(statistic, sums, counts, shuffle(generator, count)) for count in draws]
    )


def _resample(
    statistic: EffectSize, sums: Array, counts: Array, labels: NDArray[np.bool_]
) -> Array:
    weights = labels.astype(np.float64)
    real, size = weights @ sums, weights @ counts
    return statistic.effect(
        real / size[:, None], (sums.sum(axis=0) - real) / (counts.sum() - size)[:, None]
    )


def _attainable(one: int, two: int, aligned: bool) -> float:
    if aligned:
        return float(2.0 ** (1 - one))
    return (2 if one == two else 1) / comb(one + two, one)


def _swap_sides(blocks: int, generator: np.random.Generator, draws: int) -> NDArray[np.bool_]:
    """Exchange real and simulated values in randomly chosen blocks."""
    kept = generator.integers(0, 2, (draws, blocks), dtype=np.int8).astype(bool)
    return np.concatenate([kept, ~kept], axis=1)


def _redistribute_blocks(
    one: int, two: int, generator: np.random.Generator, draws: int
) -> NDArray[np.bool_]:
    """Distribute the blocks of both runs at random, as many to the real run as it had."""
    labels = np.zeros((draws, one + two), bool)
    labels[:, :one] = True
    return generator.permuted(labels, axis=1)


@dataclass(frozen=True, slots=True)
class Ks:
    """The Kolmogorov-Smirnov distance.

    Features: whether a value is at most x, and at most x + slack, for many x.
    """

    slack: float

    def sums(self, values: Array, block: Places, grid: int | None) -> Array:
        at = np.unique(values)
        if grid is not None and at.size > grid:
            at = np.unique(np.quantile(values, np.linspace(0, 1, grid), method="lower"))
        beyond = at + self.slack if self.slack else at
        return np.concatenate(
            [_at_most(at, values, block), _at_most(beyond, values, block)], axis=1
        )

    def effect(self, real: Array, sim: Array) -> Array:
        half = real.shape[1] // 2
        apart = np.maximum(real[:, :half] - sim[:, half:], sim[:, :half] - real[:, half:]).max(
            axis=1
        )
        return np.asarray(np.maximum(apart, 0.0))


@dataclass(frozen=True, slots=True)
class Variation:
    """The total variation distance. Features: whether a value is of a class, for each class."""

    def sums(self, values: Array, block: Places, grid: int | None) -> Array:
        classes, which = np.unique(values, return_inverse=True)
        return _counts(which, classes.size, block)

    def effect(self, real: Array, sim: Array) -> Array:
        return np.asarray(np.abs(real - sim).sum(axis=1) / 2)


@dataclass(frozen=True, slots=True)
class MeanDifference:
    """The difference of the means, in units of `scale`. Feature: the value."""

    scale: float

    def sums(self, values: Array, block: Places, grid: int | None) -> Array:
        return np.bincount(block, weights=values).astype(np.float64)[:, None]

    def effect(self, real: Array, sim: Array) -> Array:
        return np.asarray(np.abs(real - sim)[:, 0] / self.scale)


def _at_most(limits: Array, values: Array, block: Places) -> Array:
    """Return how many values of each block are at most each limit, shape (blocks, limits)."""
    return np.asarray(
        np.cumsum(_counts(np.searchsorted(limits, values), limits.size + 1, block)[:, :-1], axis=1)
    )


def _counts(which: Places, many: int, block: Places) -> Array:
    """Return how often each number below `many` is in each block, shape (blocks, many)."""
    blocks = int(block[-1]) + 1
    return (
        np.bincount(block * many + which, minlength=blocks * many)
        .reshape(blocks, many)
        .astype(np.float64)
    )
