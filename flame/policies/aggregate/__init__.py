"""Rules that combine the uploads of a commit into one vector."""

from typing import Annotated

from flame.policies.aggregate.by_coordinate import Median, TrimmedMean
from flame.policies.aggregate.clip import ClipEach, PlainAggregation
from flame.policies.aggregate.dp import DpMean
from flame.policies.aggregate.geometric_median import GeometricMedian
from flame.policies.aggregate.krum import Krum, MultiKrum
from flame.policies.aggregate.mean import Mean
from flame.policies.aggregate.view import AggregateRule, AggregateView
from flame.policies.plugins import slot

Aggregate = Annotated[
    ClipEach | DpMean | PlainAggregation,
    *slot("aggregation rule", AggregateRule, "flame.policies.aggregate.AggregateRule"),
]

__all__ = [
    "Aggregate",
    "AggregateRule",
    "AggregateView",
    "ClipEach",
    "DpMean",
    "GeometricMedian",
    "Krum",
    "Mean",
    "Median",
    "MultiKrum",
    "TrimmedMean",
]
