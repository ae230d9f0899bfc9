"""What clients upload with single, guided, mean_of and best_of.

They are compared with plain loops and with docs/reference/settings.md#methodperturb.
"""

from collections import Counter
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from numpy.typing import NDArray
from scipy.integrate import quad
from scipy.stats import chi2

from flame.core.rng import derive
from flame.methods.forward_gradient.perturb import BestOf, Guided, MeanOf, Single, Split
from flame.methods.forward_gradient.perturb.random_directions import Distribution, direction
from flame.vectors import Layout, half_variance

LAYOUT = Layout(("weight", "bias"), ((2, 3), (2,)))
PROBES = np.arange(1.0, 13.0).reshape(4, 3)


@pytest.mark.parametrize(
    "policy", [MeanOf(probes=5), BestOf(probes=5), BestOf(probes=5, coin=True)]
)
@pytest.mark.parametrize("distribution", ["gaussian", "gaussian16", "rademacher", "sphere"])
def test_the_probes_are_the_first_of_the_seed(policy: Any, distribution: Distribution) -> None:
    drawn = policy.model_copy(update={"distribution": distribution}).draw(9, LAYOUT, np.ones(8))
    assert drawn.tolist() == [direction(9, index, 8, distribution).tolist() for index in range(5)]


@pytest.mark.parametrize("policy", [MeanOf(), BestOf(), BestOf(coin=True)])
def test_only_guided_may_receive_u(policy: Any) -> None:
    assert not any(policy.wants_direction(version, bin) for version in range(4) for bin in range(4))


@pytest.mark.parametrize("policy", [Single(), Guided()])
def test_one_probe_is_sent_as_d_v(policy: Any) -> None:
    sent = policy.combine(7, np.array([-2.0]), PROBES[:1])
    assert (sent.delta.tolist(), sent.scalars.tolist()) == ([-2.0, -4.0, -6.0], [-2.0])


@pytest.mark.slow
@given(st.integers(0, 2**64 - 1), st.integers(1, 12))
def test_mean_of_has_the_bits_of_a_plain_loop(seed: int, count: int) -> None:
    """Then the server can rebuild it probe by probe from the seed and the scalars."""
    probes = MeanOf(probes=count).draw(seed, LAYOUT, None)
    slopes = np.array([derive(seed, "slope", i) / 2**64 - 0.5 for i in range(count)])
    total = slopes[0] * direction(seed, 0, 8, "gaussian")
    for index in range(1, count):
        total = total + slopes[index] * direction(seed, index, 8, "gaussian")
    assert (
        MeanOf(probes=count).combine(seed, slopes, probes).delta.tobytes()
        == (total / count).tobytes()
    )


def test_with_one_probe_all_policies_equal_single() -> None:
    probes, slopes = Single().draw(5, LAYOUT, None), np.array([0.3])
    deltas = {
        policy.combine(5, slopes, probes).delta.tobytes()
        for policy in (Single(), MeanOf(), BestOf(), BestOf(coin=True))
    }
    assert len(deltas) == 1
    assert MeanOf(probes=1).draw(5, LAYOUT, None).tolist() == probes.tolist()


@pytest.mark.parametrize(
    ("slopes", "index"),
    [
        ([1.0, -3.0, 2.0, 0.0], 1),
        ([1.0, 2.0, -2.0, 0.0], 1),
        ([0.0] * 4, 0),
        ([1.0, np.nan, 5.0, np.inf], 1),
        ([9.0, 1.0, 2.0, -np.inf], 3),
    ],
)
@pytest.mark.filterwarnings("ignore:invalid value:RuntimeWarning")
def test_best_of_takes_the_steepest_and_hides_nothing(slopes: list[float], index: int) -> None:
    """Of equal slopes, the first is used. A slope that isn't finite comes first."""
    sent = BestOf(probes=4).combine(7, np.array(slopes), PROBES)
    assert sent.index == index
    np.testing.assert_array_equal(sent.delta, slopes[index] * PROBES[index])
    np.testing.assert_array_equal(sent.scalars, [slopes[index]])


def test_the_coin_flips_between_the_two_steepest_by_the_seed() -> None:
    slopes = np.array([1.0, -3.0, 2.0, 0.0])
    chosen = [
        BestOf(probes=4, coin=True).combine(seed, slopes, PROBES).index for seed in range(400)
    ]
    assert Counter(chosen).keys() == {1, 2}
    assert 150 < chosen.count(1) < 250
    assert chosen == [
        BestOf(probes=4, coin=True).combine(seed, slopes, PROBES).index for seed in range(400)
    ]
    assert (
        BestOf(probes=4, coin=True).combine(3, np.array([1.0, np.nan, 2.0, 0.0]), PROBES).index == 1
    )


def order_statistic(rank: int, of: int) -> float:
    """Return the expected rank-th largest of `of` chi-squared values (0: the largest).

    They have one degree of freedom. It is the integral of the survival function.
    """

    def survival(x: float) -> float:
        above = chi2.sf(x, 1)
        binomial = [1.0]
        for k in range(rank + 1):
            binomial.append(binomial[-1] * (of - k) / (k + 1))
        return float(
            1 - sum(binomial[k] * above**k * (1 - above) ** (of - k) for k in range(rank + 1))
        )

    return float(quad(survival, 0, 60)[0])


@pytest.mark.slow
def test_the_expected_values_of_best_of_10() -> None:
    """E d^2 / ||g||^2 is 3.7996, and 2.9855 with the coin.

    See docs/reference/settings.md#methodperturb.
    """
    largest, second = order_statistic(0, 10), order_statistic(1, 10)
    assert largest == pytest.approx(3.7996, abs=5e-4)
    assert (largest + second) / 2 == pytest.approx(2.9855, abs=5e-4)
    slopes, probes = np.random.default_rng(6).normal(size=(12_000, 10)), np.ones((10, 1))
    for coin, expected in ((False, 3.7996), (True, 2.9855)):
        policy = BestOf(coin=coin)
        assert np.mean(
            [policy.combine(i, d, probes).scalars[0] ** 2 for i, d in enumerate(slopes)]
        ) == pytest.approx(expected, rel=0.02)


def uploads(policy: Any, g: NDArray[np.float64], seeds: range) -> NDArray[np.float64]:
    layout = Layout(("w",), (g.shape,))
    drawn = ((seed, policy.draw(derive(8, seed), layout, None)) for seed in seeds)
    return np.stack([policy.combine(seed, probes @ g, probes).delta for seed, probes in drawn])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "gain"),
    [(Single(), 1.0), (MeanOf(), 1.0), (BestOf(), 3.7996), (BestOf(coin=True), 2.9855)],
)
def test_the_mean_upload_is_along_g(policy: Any, gain: float) -> None:
    g = np.array([1.0, -2.0, 0.5])
    mean = uploads(policy, g, range(6000)).mean(axis=0)
    np.testing.assert_allclose(mean, gain * g, atol=0.25)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("policy", "factor"), [(Single(), 1.0), (MeanOf(probes=10), 0.1), (BestOf(probes=10), 3.8)]
)
@pytest.mark.parametrize("n", [5, 6])
def test_the_variance_v_has_the_expected_mean(policy: Any, factor: float, n: int) -> None:
    """E[V] = 1/2 (1/floor(n/2) + 1/ceil(n/2)) (||g||^2 + ||g||^2/m) for single.

    It is 1/P of that for mean_of(P), and 3.8 times that for best_of(10).
    """
    g = np.linspace(-1, 1, 300)
    sent = [*uploads(policy, g, range(600 * n if factor == 1 else 120 * n))]
    found = np.mean([half_variance(sent[start : start + n]) for start in range(0, len(sent), n)])
    expected = 0.5 * (1 / (n // 2) + 1 / (n - n // 2)) * (g @ g) * (1 + 1 / len(g)) * factor
    assert found == pytest.approx(expected, rel=0.1)


# ---- what an upload is worth


@pytest.mark.parametrize(
    ("policy", "worth"),
    [
        (Single(), 1),
        (Guided(candidates=10), 1),
        (MeanOf(probes=10), 10),
        (BestOf(probes=1), 1),
        (BestOf(probes=10), 3.7996),
        (BestOf(probes=10, coin=True), 2.9855),
        (Split(shares=4, of=MeanOf(probes=3)), 3),
        (Split(shares=2, of=BestOf(probes=10)), 3.7996),
        (BestOf(probes=2, coin=True), 1),
    ],
    ids=str,
)
def test_the_number_of_effective_probes(policy: Any, worth: float) -> None:
    assert policy.effective_probes == pytest.approx(worth, abs=5e-5)
    assert isinstance(policy.effective_probes, float)


@pytest.mark.slow_except("256")
@pytest.mark.parametrize("count", [1, 2, 3, 10, 100, 256, 10_000])
def test_the_largest_squares_are_those_of_order_statistics(count: int) -> None:
    """E[max] = integral of P(X > x) over x of all, by scipy; with the coin, the mean of it and of
    the second one's.
    """
    largest = quad(lambda x: 1 - chi2.cdf(x, 1) ** count, 0, 80, limit=400, epsabs=1e-10)[0]
    assert BestOf(probes=count).effective_probes == pytest.approx(largest, abs=1e-6)
    if count > 1:
        beta = lambda x: (  # noqa: E731
            chi2.cdf(x, 1) ** count + count * chi2.cdf(x, 1) ** (count - 1) * chi2.sf(x, 1)
        )
        second = quad(lambda x: 1 - beta(x), 0, 80, limit=400, epsabs=1e-10)[0]
        assert BestOf(probes=count, coin=True).effective_probes == pytest.approx(
            (largest + second) / 2, abs=1e-6
        )


@pytest.mark.slow
@pytest.mark.parametrize(
    "policy",
    [Single(), MeanOf(probes=10), BestOf(probes=10), BestOf(probes=10, coin=True)],
    ids=str,
)
def test_effective_probes_are_p_times_the_mean_squared_cosine(policy: Any) -> None:
    """4000 uploads at p = 400, within 6 per cent, which is 3 standard errors."""
    layout, found = Layout(("w",), ((400,),)), []
    g = np.ones(400) / 20
    for seed in range(4000):
        probes = policy.draw(seed, layout, None)
        delta = policy.combine(seed, probes @ g, probes).delta
        found.append((delta @ g) ** 2 / (delta @ delta))
    assert 400 * np.mean(found) == pytest.approx(policy.effective_probes, rel=0.06)
