"""FluxTune's rules give the numbers that those of github.com/dhruvsgarg/flame give (bc02236).

The expected values are from a copy of its server and selector without logging and transport.
"""

import numpy as np
import pytest

import flame
from flame.policies.commit import Cap, Plateau, Variance
from flame.policies.commit.view import BinView, first_match
from flame.policies.rate.view import RateView
from flame.vectors import half_variance
from tests.policies.oort_views import Node, seen, view

FLUXTUNE = flame.Condition(baseline="fluxtune", stop={"cycles": 1})


@pytest.mark.parametrize(
    ("staleness", "utility", "rate"), [(0, 0, 0.7), (1, 11, 0.768372281), (5, 500, 0.833346124)]
)
def test_the_rate_of_felix(staleness, utility, rate):
    weight = FLUXTUNE.rate.base.weigh(RateView(staleness, utility, np.zeros(1)))
    assert weight.value == pytest.approx(rate)


def test_the_rates_and_the_variance_of_a_cycle():
    uploads = [
        (2.88, [-0.8, -1.32, -0.25, 0.42, 1.14, 0.11, -0.55, -0.78], 0.776076260),
        (10.87, [1.63, 0.27, -1.23, -0.96, 1.6, 0.2, -1.73, -0.08], 0.831503686),
        (6.09, [-0.63, -0.49, -0.71, 0.55, -0.06, -0.59, 0.41, 0.83], 0.652260326),
    ]
    pool = []
    for utility, upload, rate in uploads:
        given = RateView(0, utility, np.array(upload), sum(pool) if pool else None)
        assert FLUXTUNE.rate.weigh(given).value == pytest.approx(rate)
        pool.append(rate * np.array(upload))
    assert half_variance(pool) == pytest.approx(0.223666646)


@pytest.mark.parametrize(
    ("variances", "last"),
    [
        ([0.314, 0.448, 0.219, 0.139, 0.072], "natural"),
        ([3.988, 0.721, 0.525, 1.265, 1.229], "plateau"),
        ([9.499, 2.609, 1.631, 1.699, 0.506, 1.480], "plateau"),
        ([3.774, 1.177, 0.831, 0.658, 0.651, 0.561], "cap"),
    ],
)
def test_when_a_bin_commits(variances, last):
    rules, states, reasons = [Variance(threshold=0.1), Plateau(), Cap(max=6)], [None] * 3, []
    for cycle, variance in enumerate(variances):
        reason, states = first_match(rules, BinView(cycle, 3 * cycle + 3, variance), states)
        reasons.append(reason)
    assert reasons == ["keep"] * (len(variances) - 1) + [last]


def test_oort_holds_a_client_against_the_free_ones():
    seconds = [17, 25, 5, 23, 7, 21, 24, 19, 39, 25, 7, 31, 7, 26, 12, 15, 20, 12, 20, 21]
    utilities = [7.0, 6.65, 4.22] + [13.95] * 17
    free = {f"f{at:02}": seen(utilities[at], duration=each) for at, each in enumerate(seconds)}
    busy = {f"b{at}": seen(1.0, duration=2) for at in range(10)}
    _, state = FLUXTUNE.select.choose(view(free | busy, free=[*free]), len(free), None)
    first, second = ((score.utility, score.penalty) for score in state.scores[:2])
    assert first == pytest.approx((0.286023944, 0.169550173))
    assert second == pytest.approx((0.250068316, 0.0784))


@pytest.mark.parametrize(("want", "new", "explored"), [(1, 9, 1), (5, 9, 2), (5, 1, 1), (1, 0, 0)])
def test_oort_explores_first(want, new, explored):
    """Counted by hand, with an epsilon that has fallen to 0.2."""
    nodes = {f"k{at}": seen(5.0) for at in range(9)} | {f"n{at}": Node() for at in range(new)}
    given = view(nodes | {"busy": Node()}, free=[*nodes], cycle=99)
    hows = [score.how for score in FLUXTUNE.select.choose(given, want, None)[1].scores]
    assert hows == ["exploit"] * (want - explored) + ["explore"] * explored
