"""The list of flame's aggregation rules that can stand alone, or inside `clip`."""

from flame.policies.aggregate.by_coordinate import Median, TrimmedMean
from flame.policies.aggregate.geometric_median import GeometricMedian
from flame.policies.aggregate.krum import Krum, MultiKrum
from flame.policies.aggregate.mean import Mean

PlainAggregation = GeometricMedian | Krum | Mean | Median | MultiKrum | TrimmedMean
