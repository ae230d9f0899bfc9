"""The probe with the largest slope out of several (FluxTune's guided selection).

    i = argmax |d_i|,   ghat = d_i v_i

`coin` picks one of the two largest at random, derived from the seed.

The mean upload is E[d^2]/||g||^2 g: 3.80 g with ten probes, 2.99 g with the coin. So it acts as a
longer step, 6.1 times the length of mean_of(10). After rescaling, its variance is 2.63 times that
of mean_of(10) (3.35 times with the coin), for the same number of passes.

A non-finite slope is always sent, so that it ends the run instead of being ignored.
"""

from functools import cache
from math import erf, fsum, sqrt
from typing import Literal

import numpy as np
from pydantic import PositiveInt

from flame.core.rng import derive
from flame.methods.forward_gradient.perturb.random_directions import (
    Distribution,
    direction,
    directions,
)
from flame.methods.forward_gradient.perturb.rule import (
    Choice,
    Combined,
    PerturbRule,
    Wide,
    one_of,
)
from flame.vectors import Layout, Vector

REACH, INTERVALS, DIGITS = 10.0, 2000, 9
"""Integration up to 10 standard deviations in steps of 0.005, rounded to 9 digits."""


class BestOf(PerturbRule):
    """Uploads the probe with the largest |d|; the first one among equals.

    probes: number of probes to choose from.
    coin: choose one of the two largest at random.
    distribution: the distribution of a perturbation's entries.
    """

    type: Literal["best_of"] = "best_of"
    probes: PositiveInt = 10
    coin: bool = False
    distribution: Distribution = "gaussian"

    @property
    def effective_probes(self) -> float:
        """Return E[d^2] / ||g||^2 of the chosen direction, for normal slopes."""
        return ranked_squares(self.probes, 2 if self.coin else 1)

    @property
    def measured_probes(self) -> int | None:
        return self.probes

    def draw(self, seed: int, layout: Layout, towards: Vector | None) -> Wide:
        return directions(seed, self.probes, layout.size, self.distribution)

    def combine(self, seed: int, slopes: Wide, probes: Wide) -> Combined:
        """Return d v of the chosen probe."""
        return one_of(slopes, probes, self._choose(seed, slopes))

    def choice(
        self, seed: int, layout: Layout, towards: Vector | None, index: int | None
    ) -> Choice:
        """Return the number of the chosen probe."""
        return (index or 0,)

    def rebuild_probes(self, seed: int, layout: Layout, choice: Choice) -> Wide:
        """Return the chosen probe, (1, p)."""
        return direction(seed, choice[0], layout.size, self.distribution)[None]

    def upload_shape(self, layout: Layout) -> tuple[int, int]:
        return 1, 1

    def is_valid(self, seed: int, layout: Layout, scalars: int, choice: Choice) -> bool:
        return super().is_valid(seed, layout, scalars, choice) and choice[0] < self.probes

    def _choose(self, seed: int, slopes: Wide) -> int:
        bad = np.flatnonzero(~np.isfinite(slopes))
        if bad.size:
            return int(bad[0])
        ranked = np.argsort(-np.abs(slopes), kind="stable")
        heads = self.coin and len(ranked) > 1 and derive(seed, "coin") % 2 == 1
        return int(ranked[1 if heads else 0])


@cache
def ranked_squares(count: int, heads: int) -> float:
    """Return the expected mean of the `heads` (1 or 2) largest of `count` squared standard normals.

    For the largest of ten it is 3.799621. Computed by Simpson's rule with x = t^2: E = integral of
    P(X > t^2) 2t dt. The result is rounded, since `erf` differs between machines in its last
    digits, and replayed steps depend on this number.
    """
    nodes = [REACH * index / INTERVALS for index in range(INTERVALS + 1)]
    below = [erf(t / sqrt(2)) for t in nodes]
    tails = [1 - each**count for each in below]
    if heads == 2:
        seconds = [
            tail - count * each ** (count - 1) * (1 - each)
            for tail, each in zip(tails, below, strict=True)
        ]
        tails = [(first + second) / 2 for first, second in zip(tails, seconds, strict=True)]
    weights = [1, *([4, 2] * (INTERVALS // 2 - 1)), 4, 1]
    whole = fsum(
        weight * 2 * t * tail for weight, t, tail in zip(weights, nodes, tails, strict=True)
    )
    return round(whole * REACH / INTERVALS / 3, DIGITS)
