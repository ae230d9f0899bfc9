"""Krum and multi-Krum: the uploads closest to their neighbours (Blanchard et al., NeurIPS 2017).

    score_i = sum of the squared distances to its n - f - 2 nearest others

Rates and shares are ignored. Ties are broken by the bytes of the vectors, so the order of arrival
has no effect.
"""

from itertools import combinations
from typing import Literal

import numpy as np
from pydantic import NonNegativeInt, PositiveInt

from flame.policies.aggregate.view import AggregateRule, AggregateView
from flame.policies.traits import Trait, declares
from flame.vectors import Vector, ordered_sum


@declares(Trait.UNWEIGHTED)
class Krum(AggregateRule):
    """The single upload with the lowest score.

    attackers: f, the number of uploads that may be forged.
    """

    type: Literal["krum"] = "krum"
    attackers: NonNegativeInt = 1

    def combine(self, view: AggregateView) -> Vector:
        return rank(view, self.attackers)[0]

    def misfit(self, uploads: int) -> str | None:
        """The paper's proof needs n >= 2 f + 3."""
        least = 2 * self.attackers + 3
        if uploads >= least:
            return None
        return (
            f"`aggregate: {self.type}` with `attackers: {self.attackers}` needs at least {least}"
            f" uploads, but a round may have only {uploads}; raise `buffer_size` to {least}, or"
            " lower `attackers`"
        )


@declares(Trait.UNWEIGHTED)
class MultiKrum(Krum):
    """The mean of the uploads with the lowest scores.

    keep: m, the number of uploads to keep; None for n - f.
    """

    type: Literal["multi_krum"] = "multi_krum"  # type: ignore[assignment]
    keep: PositiveInt | None = None

    def combine(self, view: AggregateView) -> Vector:
        count = self.keep or len(view.vectors) - self.attackers
        kept = rank(view, self.attackers)[:count]
        return (ordered_sum(kept) / len(kept)).astype(kept[0].dtype)

    def misfit(self, uploads: int) -> str | None:
        if self.keep is not None and self.keep > uploads:
            return (
                f"`aggregate: multi_krum` keeps {self.keep} uploads, but a round may have only"
                f" {uploads}; lower `keep`, or raise `buffer_size`"
            )
        return super().misfit(uploads)


def rank(view: AggregateView, attackers: int) -> list[Vector]:
    """Return the vectors, lowest score first."""
    count = len(view.vectors)
    squares = np.zeros((count, count))
    for one, other in combinations(range(count), 2):
        gap = view.vectors[one].astype(np.float64) - view.vectors[other]
        squares[one, other] = squares[other, one] = np.add.reduce(gap * gap)
    nearest = np.sort(squares, axis=1)[:, 1 : count - attackers - 1]  # the nearest one is itself
    scores = np.add.reduce(nearest, axis=1)
    order = sorted(range(count), key=lambda at: (scores[at], view.vectors[at].tobytes()))
    return [view.vectors[at] for at in order]
