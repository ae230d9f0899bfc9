"""Aggregation rules: results by hand, in any order of arrival, and settings that can't work."""

from itertools import permutations
from typing import Any

import numpy as np
import pytest
from numpy.typing import NDArray
from pydantic import TypeAdapter

from flame.config import Condition
from flame.core.progress import Progress
from flame.errors import ConfigError
from flame.policies.aggregate import Aggregate, AggregateView, ClipEach, Krum, Mean, TrimmedMean

LINE = [[1.0], [2.0], [3.5], [5.0], [100.0]]
SQUARE = [[0.0, 0.0], [3.0, 3.0], [0.0, 2.0], [2.0, 0.0]]


def combine(rule: Any, points: Any, shares: Any = None, rates: Any = None) -> NDArray[Any]:
    """Return the aggregate G of these uploads."""
    ones, vectors = [1.0] * len(points), [np.array(each) for each in points]
    view = AggregateView(vectors, rates or ones, shares or ones, len(points), Progress())
    return TypeAdapter(Aggregate).validate_python(rule).combine(view)


@pytest.mark.slow_except("rule10-points10-g10")
@pytest.mark.parametrize(
    ("rule", "points", "g"),
    [
        ("krum", LINE, [2.0]),
        ("krum", [[x + 1] for (x,) in LINE], [3.0]),  # 2 if a point is its own neighbour
        ({"type": "multi_krum", "keep": 3}, LINE, [6.5 / 3]),
        ({"type": "multi_krum", "keep": 5}, LINE, [22.3]),
        ("trimmed_mean", LINE, [3.5]),
        ({"type": "trimmed_mean", "trim": 0.4}, LINE, [3.5]),
        ({"type": "trimmed_mean", "trim": 0.0}, LINE, [22.3]),
        ("median", LINE, [3.5]),
        ("mean", LINE, [22.3]),
        ({"type": "clip", "norm": 5.0}, LINE, [16.5 / 5]),
        ({"type": "clip", "norm": 1.0}, [[3.0, 4.0]], [0.6, 0.8]),
        ({"type": "clip", "norm": 4.0, "before": "median"}, LINE, [3.5]),
        ({"type": "geometric_median", "passes": 200}, SQUARE, [1.0, 1.0]),
    ],
)
def test_the_aggregate_equals_the_result_by_hand(rule: Any, points: Any, g: Any) -> None:
    tolerance = 1e-3 if "geometric_median" in str(rule) else 1e-12
    for order in permutations(points):
        np.testing.assert_allclose(combine(rule, order), g, rtol=0, atol=tolerance)


def test_four_passes_approximate_the_geometric_median() -> None:
    np.testing.assert_allclose(combine("geometric_median", SQUARE), [1.007835] * 2, atol=5e-7)


def test_a_client_with_double_weight_counts_as_two() -> None:
    twice = combine("geometric_median", SQUARE, shares=[1.0, 2.0, 1.0, 1.0])
    np.testing.assert_allclose(twice, combine("geometric_median", [*SQUARE, SQUARE[1]]), rtol=1e-12)


@pytest.mark.slow
def test_krum_breaks_ties_independently_of_the_order() -> None:
    """In two equally close pairs, all four uploads have the same score with one neighbour."""
    points = [[0.0], [1.0], [10.0], [11.0], [99.0]]
    rule = {"type": "krum", "attackers": 2}
    assert len({combine(rule, order).tobytes() for order in permutations(points)}) == 1


def test_the_trimmed_share_is_not_reduced_by_rounding() -> None:
    """0.29 x 100 is 28.999999999999996, but 29 extreme uploads must be removed."""
    points = [[1.0]] * 71 + [[1e9]] * 29
    assert combine({"type": "trimmed_mean", "trim": 0.29}, points) == [1.0]


def test_staleness_does_not_raise_the_weight_of_other_uploads() -> None:
    """FedBuff on two clients, of which the second is three versions late.

    If it divided by the sum of the rates, the result would be 0.60667.
    """
    g = combine("mean", [[0.19], [1.44]], rates=[1.0, 4**-0.5])
    np.testing.assert_allclose(g, [0.455], rtol=0, atol=1e-12)


def of(**changes: Any) -> Condition:
    return Condition(**({"stop": {"cycles": 1}, "method": {"type": "local_sgd"}} | changes))


@pytest.mark.parametrize(
    ("goal", "rule", "message"),
    [
        (4, "krum", "needs at least 5 uploads, but a round may have only 4"),
        (6, {"type": "krum", "attackers": 2}, "raise `buffer_size` to 7"),
        (4, {"type": "clip", "norm": 1.0, "before": "krum"}, "needs at least 5"),
        (6, {"type": "multi_krum", "keep": 7}, "keeps 7 uploads"),
        (4, "trimmed_mean", "`trim: 0.2` drops nothing from 4 uploads"),
    ],
)
def test_too_few_uploads_are_refused(goal: int, rule: Any, message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        of(buffer_size=goal, aggregate=rule)


@pytest.mark.parametrize("method", ["feddyn", "fednova", "qfedavg", "scaffold"])
@pytest.mark.parametrize("rule", ["median", {"type": "clip", "norm": 1.0}])
def test_methods_with_server_memory_need_the_mean(method: str, rule: Any) -> None:
    """Two attackers of ten ruin FedDyn under every rule, because h is the sum of all updates."""
    with pytest.raises(ConfigError, match=f"`method: {method}` needs more of it"):
        of(method={"type": method}, aggregate=rule)


def test_enough_uploads_are_accepted() -> None:
    assert of(buffer_size=5, aggregate="krum").aggregate == Krum()
    assert of(buffer_size=5, aggregate="trimmed_mean").aggregate == TrimmedMean()
    assert of(buffer_size=1, aggregate={"type": "clip", "norm": 1}).aggregate == ClipEach(
        norm=1, before=Mean()
    )
