"""The forward gradient, compared with known results (docs/algorithms.md#forward-gradients)."""

from dataclasses import dataclass
from math import gamma, pi, sqrt
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from flame.core.rng import derive
from flame.methods import Answer, Backprop, ForwardGradient, Given
from flame.methods.forward_gradient.estimators import (
    AUTO_REACH,
    CentralDifference,
    ForwardAd,
    self_check,
)
from flame.methods.forward_gradient.perturb import BestOf, Guided, MeanOf, Single
from flame.methods.forward_gradient.perturb.random_directions import direction
from flame.vectors import Layout

BOTH = [ForwardAd(), CentralDifference()]


class Smooth:
    """The loss of one sample. Its slopes follow from its gradient."""

    def losses(self, theta):
        return self.gradient(theta)[0]

    def jvp(self, theta, probes):
        losses, gradient = self.gradient(theta)
        return losses, (probes @ gradient)[:, None]


@dataclass
class Quadratic(Smooth):
    """L = theta . A theta / 2 + g . theta + 1, where A is symmetric or a number."""

    g: Any
    a: Any = 0.0

    def gradient(self, theta, *, recompute=False):
        bent = np.dot(theta, self.a)
        return np.array([bent @ theta / 2 + self.g @ theta + 1.0]), bent + self.g


@dataclass
class Cubic(Smooth):
    """L = (c . theta)^3."""

    c: Any

    def gradient(self, theta, *, recompute=False):
        return np.array([(self.c @ theta) ** 3]), 3 * (self.c @ theta) ** 2 * self.c


@dataclass
class Flat:
    """Samples with constant losses: every slope is 0."""

    given: Any

    def jvp(self, theta, probes):
        return self.given, np.zeros((len(probes), len(self.given)))

    def gradient(self, theta, *, recompute=False):
        return self.given, np.ones_like(theta)


def answer(method: Any, objective: Any, theta: Any, seed: int = 77) -> Answer:
    """Return the answer of a client with this objective."""
    facts = SimpleNamespace(layout=Layout(("w",), (theta.shape,), str(theta.dtype)))
    task: Any = SimpleNamespace(
        facts=facts, rows=lambda client: np.arange(8), objective=lambda rows: objective
    )
    return method.work(task, Given("t0", 0, 0, seed, theta, {}, {}))


def probes(distribution: str, count: int, size: int) -> np.ndarray:
    return np.stack(
        [direction(derive(1, distribution), i, size, distribution) for i in range(count)]
    )


@pytest.mark.slow
@pytest.mark.parametrize("distribution", ["gaussian", "gaussian16", "rademacher", "sphere"])
def test_the_forward_gradient_is_unbiased(distribution):
    g = np.array([1.0, -2.0, 0.5, 3.0])
    v = probes(distribution, 20000, 4)
    d = ForwardAd().measure(Quadratic(g), np.zeros(4), v).d
    assert np.mean(d[:, None] * v, axis=0) == pytest.approx(g, abs=0.15)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("distribution", "factor"),
    [("gaussian", 1), ("gaussian16", 1), ("rademacher", -1), ("sphere", -1)],
)
@pytest.mark.parametrize("k", [1, 4])
def test_its_mean_squared_error_depends_on_distribution_and_probes(distribution, factor, k):
    size, trials = 20, 6000
    g = np.linspace(-1, 1, size)
    v = probes(distribution, trials * k, size)
    means = ((v @ g)[:, None] * v).reshape(trials, k, size).mean(axis=1)
    error = np.mean(np.sum((means - g) ** 2, axis=1)) / (g @ g)
    assert error == pytest.approx((size + factor) / k, rel=0.05)


@pytest.mark.slow
def test_cosine_of_one_probe_with_the_gradient():
    size = 50
    g = np.linspace(0.1, 1, size)
    v = probes("gaussian", 20000, size)
    cosines = np.abs(v @ g) / np.linalg.norm(v, axis=1) / np.linalg.norm(g)
    expected = gamma(size / 2) / (sqrt(pi) * gamma((size + 1) / 2))
    assert expected == pytest.approx(0.113403, abs=1e-6)
    assert np.mean(cosines) == pytest.approx(expected, rel=0.02)
    assert np.mean(cosines**2) == pytest.approx(1 / size, rel=0.03)


@pytest.mark.parametrize("h", [1e-3, 0.1, 10.0])
def test_central_difference_is_exact_on_quadratics(h):
    rng = np.random.default_rng(5)
    root = rng.normal(size=(6, 6))
    objective = Quadratic(rng.normal(size=6), root @ root.T)
    theta = rng.normal(size=6)
    v = rng.normal(size=(3, 6))
    got, exact = (
        each.measure(objective, theta, v) for each in (CentralDifference(h=h), ForwardAd())
    )
    assert got.d == pytest.approx(exact.d, rel=1e-9, abs=1e-8)
    assert (got.passes, exact.passes) == (6, 3)


def test_central_difference_is_off_by_h2_cv3_on_a_cubic():
    c, theta, v = np.array([1.0, 2.0, -1.0]), np.array([0.3, 0.1, 0.2]), np.array([[0.5, 1.0, 0.7]])

    def gap(h):
        return (
            CentralDifference(h=h).measure(Cubic(c), theta, v).d
            - ForwardAd().measure(Cubic(c), theta, v).d
        )[0]

    assert gap(0.1) == pytest.approx(0.1**2 * (c @ v[0]) ** 3, rel=1e-9)
    assert gap("auto") == pytest.approx(AUTO_REACH**2 / 3 * (c @ v[0]) ** 3, rel=1e-9)


def test_central_difference_perturbs_a_copy_and_reports_the_mean_loss():
    theta, v = np.array([1.0, 2.0]), np.array([[1.0, -1.0]])
    theta.flags.writeable = False
    objective = Quadratic(np.zeros(2), 1.0)
    got = CentralDifference(h=0.5).measure(objective, theta, v)
    assert got.losses == pytest.approx(
        (objective.losses(theta + 0.5 * v[0]) + objective.losses(theta - 0.5 * v[0])) / 2
    )


@pytest.mark.parametrize(("estimator", "passes"), [*zip(BOTH, (1, 2), strict=True)])
@pytest.mark.parametrize("dtype", ["float32", "float64"])
@pytest.mark.parametrize(
    "perturb", [Single(), MeanOf(probes=4), BestOf(probes=4)], ids=lambda rule: rule.type
)
def test_the_upload_combines_slopes_and_probes_in_the_dtype_of_theta(
    estimator, passes, dtype, perturb
):
    g = np.arange(6.0)
    got = answer(
        ForwardGradient(perturb=perturb, estimator=estimator), Quadratic(g), np.zeros(6, dtype)
    )
    v = np.stack([direction(77, i, 6, "gaussian") for i in range(dict(perturb).get("probes", 1))])
    each = (v @ g)[:, None] * v
    expected = each[np.argmax(np.abs(v @ g))] if perturb.type == "best_of" else each.mean(axis=0)
    assert got.sent["delta"] == pytest.approx(expected, rel=1e-4, abs=1e-4)
    assert (got.sent["delta"].dtype, got.probes, got.passes) == (dtype, len(v), passes * len(v))
    assert got.losses == pytest.approx([1.0], abs=1e-6)


def test_backprop_sends_the_gradient():
    got = answer(Backprop(), Quadratic(np.arange(3.0)), np.zeros(3))
    assert (got.sent["delta"].tolist(), got.probes, got.passes) == ([0.0, 1.0, 2.0], 0, 2)


@pytest.mark.slow
def test_the_bias_of_guided_follows_the_formula():
    layout = Layout(("a", "b"), ((200,), (300,)))
    rng = np.random.default_rng(2)
    u = {name: rng.normal(size=part.stop - part.start) for name, part, _ in layout.slices()}
    u = {name: values / np.linalg.norm(values) for name, values in u.items()}
    towards = np.concatenate([u["a"], u["b"]])
    g = np.concatenate([2.0 * u["a"], -1.0 * u["b"]])
    v = np.stack([Guided().draw(derive(3, i), layout, towards)[0] for i in range(3000)])
    upload = np.mean((v @ g)[:, None] * v, axis=0)
    along = {name: upload[part] @ u[name] for name, part, _ in layout.slices()}
    z, z2 = 1.539, 2.71
    assert along["a"] == pytest.approx(2.0 + (z2 - 1) * 2.0 + z**2 * -1.0, abs=0.25)
    assert along["b"] == pytest.approx(-1.0 + (z2 - 1) * -1.0 + z**2 * 2.0, abs=0.25)


class TestMissingTangents:
    """A model that drops tangents is found before a run, and during it."""

    @pytest.mark.parametrize("estimator", BOTH)
    def test_a_sound_objective_passes(self, estimator):
        assert self_check(Quadratic(np.ones(9), 1.0), np.zeros(9), estimator) != 0

    def test_no_slope_at_all(self):
        objective = Flat(np.ones(4))
        objective.losses = Quadratic(np.ones(9)).losses
        with pytest.raises(ArithmeticError, match=r"tangent is missing[^$]*hint: [^$]*eager"):
            self_check(objective, np.zeros(9), ForwardAd())
        with pytest.raises(ArithmeticError, match="tangent is missing"):
            answer(ForwardGradient(), objective, np.zeros(3))

    def test_an_estimator_that_disagrees(self):
        class Halved(Quadratic):
            def jvp(self, theta, probes):
                losses, slopes = super().jvp(theta, probes)
                return losses, slopes / 2

        with pytest.raises(ArithmeticError, match=r"by forward mode, but [^$]*hint:"):
            self_check(Halved(np.arange(9.0)), np.zeros(9), ForwardAd())
        assert (
            self_check(Halved(np.arange(9.0)), np.zeros(9), CentralDifference()) != 0
        )  # which never looks at forward mode

    def test_a_loss_of_zero_may_be_flat(self):
        assert not answer(ForwardGradient(), Flat(np.zeros(4)), np.zeros(3)).sent["delta"].any()

    def test_a_share_of_the_parameters_may_be_flat(self):
        """A layer below a head of zeros has no slope.

        If all parameters have none, a tangent is missing.
        """
        objective = Flat(np.ones(3))
        assert ForwardAd().measure(
            objective, np.zeros(4), np.array([[1.0, -1.0, 0.0, 0.0]])
        ).d.tolist() == [0.0]
        with pytest.raises(ArithmeticError, match="tangent is missing"):
            ForwardAd().measure(objective, np.zeros(4), np.array([[1.0, -1.0, 2.0, 0.5]]))
