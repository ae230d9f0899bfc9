"""Clips the norm of each upload before another rule combines them."""

from dataclasses import replace
from typing import Annotated, Literal

from pydantic import PositiveFloat

from flame.policies.aggregate.by_coordinate import Median, TrimmedMean
from flame.policies.aggregate.geometric_median import GeometricMedian
from flame.policies.aggregate.krum import Krum, MultiKrum
from flame.policies.aggregate.mean import Mean
from flame.policies.aggregate.view import AggregateRule, AggregateView
from flame.policies.plugins import slot
from flame.vectors import Vector, clip_norm

# ---- The list of flame's aggregation rules that can stand alone, or inside `clip`.


PlainAggregation = GeometricMedian | Krum | Mean | Median | MultiKrum | TrimmedMean


Plain = Annotated[
    PlainAggregation,
    *slot("aggregation rule", AggregateRule, "flame.policies.aggregate.AggregateRule"),
]


class ClipEach(AggregateRule):
    """Clip each upload, then apply another rule.

    norm: maximum ||D_i||.
    before: the rule that combines the clipped uploads.
    """

    type: Literal["clip"] = "clip"
    norm: PositiveFloat
    before: Plain = Mean()

    def combine(self, view: AggregateView) -> Vector:
        """Combine D_i min(1, norm / ||D_i||) with the inner rule."""
        vectors = [clip_norm(each, self.norm) for each in view.vectors]
        return self.before.combine(replace(view, vectors=vectors))

    def misfit(self, uploads: int) -> str | None:
        return self.before.misfit(uploads)
