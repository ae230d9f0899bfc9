"""Draws durations from distributions, without a random generator.

The inverse distribution function is applied to a derived number. Each draw has a path, and the same
path gives the same number on every machine, whatever was drawn before. Paths start at 0 instead of
the run's seed, since devices belong to the condition.

A `Mixture` of lognormals is drawn with one number u in (0, 1): the interval is divided by the
shares of the pieces, u selects a piece, and its place there is the quantile.

`covering` is the distribution of the interval that covers a fixed instant, where long ones are more
likely: a lognormal of median m and sd s becomes one of median m exp(s^2), and its share is
multiplied by its mean.
"""

from dataclasses import dataclass
from math import exp, log
from statistics import NormalDist
from typing import NamedTuple, cast

import numpy as np

from flame.core.rng import derive
from flame.tensors.client_draws import Texts, derive_around

NORMAL = NormalDist()
EDGE = 2.0**-53
"""Minimum distance of a quantile from 0 and 1."""


def uniform(*path: int | str) -> float:
    """Return a number in (0, 1) that depends only on `path`."""
    return min((derive(0, *path) + 0.5) / 2**64, 1 - EDGE)


def uniforms(first: str, names: Texts, *rest: int | str) -> list[float]:
    """Return `uniform(first, name, *rest)` for each name of a run's clients."""
    drawn = derive_around(first, names, *rest)
    return cast(list[float], np.minimum((drawn + 0.5) / 2.0**64, 1 - EDGE).tolist())


def lognormal(mean: float, sd: float, quantile: float) -> float:
    """Return the value of a lognormal at `quantile`. mean, sd: of the logarithm."""
    return exp(mean + sd * NORMAL.inv_cdf(quantile))


class MixtureComponent(NamedTuple):
    """One lognormal of a mixture. median: in seconds; sd: of the logarithm."""

    share: float
    median: float
    sd: float

    @property
    def mean(self) -> float:
        """In seconds."""
        return self.median * exp(self.sd**2 / 2)


@dataclass(frozen=True, slots=True)
class Mixture:
    """A mixture of lognormals. Their shares add up to 1."""

    pieces: tuple[MixtureComponent, ...]

    @property
    def mean(self) -> float:
        """In seconds."""
        return sum(piece.share * piece.mean for piece in self.pieces)

    def at(self, quantile: float) -> float:
        """Return the seconds for a number in (0, 1)."""
        left = quantile
        for piece in self.pieces[:-1]:
            if left < piece.share:
                return _within(piece, left)
            left -= piece.share
        return _within(self.pieces[-1], left)

    def covering(self) -> "Mixture":
        """Return the distribution of an interval that covers a fixed instant."""
        return Mixture(
            tuple(
                MixtureComponent(
                    piece.share * piece.mean / self.mean, piece.median * exp(piece.sd**2), piece.sd
                )
                for piece in self.pieces
            )
        )


def _within(piece: MixtureComponent, left: float) -> float:
    return lognormal(log(piece.median), piece.sd, min(max(left / piece.share, EDGE), 1 - EDGE))
