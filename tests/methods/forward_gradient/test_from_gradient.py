"""Slopes from one gradient: they are those of forward mode, and reuse never changes a result."""

import random

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.analysis.directional_derivative_errors import slope_differences
from flame.core.computations import Work
from flame.methods.forward_gradient.estimators import CentralDifference, ForwardAd, FromGradient
from flame.methods.forward_gradient.perturb import MeanOf
from flame.methods.forward_gradient.perturb.random_directions import (
    direction,
    directions,
    inner_products,
)
from flame.methods.forward_gradient.perturb.rule import upload
from flame.store.rundir import RunDir
from flame.tasks import gradient_cache
from flame.vectors import BLOCK, norm, tensor, vector
from tests.tasks.pytorch.tasks import Lazy, X, Y, learner, task


def network():
    return nn.Sequential(nn.Linear(4, 8), nn.BatchNorm1d(8), nn.Tanh(), nn.Linear(8, 2))


def method(estimator=None):
    estimator = estimator or FromGradient(compare_every=0)
    return flame.ForwardGradient(estimator=estimator, perturb=MeanOf(probes=5), up="seeds")


def work(client, seed, node="t1", bin=0, **weights):
    return client.run(Work(node, 0, bin, seed, {**client.facts.init, **weights}))


def test_slopes_are_those_of_forward_mode():
    own = task(model=network)
    fast, literal = learner(own, method=method()), learner(own, method=method(ForwardAd()))
    theta = vector(fast.facts.init["theta"])
    length = norm(fast.task.objective(fast.task.rows("t1")[:8]).gradient(theta)[1])
    for seed in range(4):
        found, right = work(fast, seed), work(literal, seed)
        gaps = vector(found.sent["scalars"]) - vector(right.sent["scalars"])
        assert np.abs(gaps).max() < 1e-5 * length
        assert found.loss == pytest.approx(right.loss, rel=1e-6)
    assert fast.counts()["gradient_hits"] > 0


@pytest.mark.parametrize("device", [ForwardAd(), CentralDifference()])
def test_passes_and_cost_are_those_of_the_device(device):
    own, shortcut = task(), method(FromGradient(charged_as=device))
    found, right = (
        work(learner(own, method=shortcut), 1),
        work(learner(own, method=method(device)), 1),
    )
    assert (found.passes, found.probes) == (right.passes, right.probes)
    assert shortcut.unit_cost(20) == method(device).unit_cost(20)


@pytest.mark.slow
def test_a_gradient_is_reused_only_for_the_same_samples_weights_and_buffers():
    own = task(model=network)
    client = learner(own, method=method())
    shifted = {name: tensor(vector(values) + 0.25) for name, values in client.facts.init.items()}
    requests = [
        {},
        {"node": "t0"},
        {"bin": 1},
        {"theta": shifted["theta"]},
        {"buffers": shifted["buffers"]},
    ]
    for seed in range(3):
        for request in requests:
            fresh = learner(own, method=method())
            assert work(client, seed, **request) == work(fresh, seed, **request)
    verified = 2  # the first reuse, and the one after eight more
    assert client.counts() == {"gradient_misses": 5 + verified, "gradient_hits": 10 - verified}


class AlwaysDropping(nn.Linear):
    def forward(self, x):
        return super().forward(nn.functional.dropout(x, 0.5, training=True))


def noisy_samples(draw):
    return {"train": lambda: Lazy(40, lambda row: (X[row] + draw(), Y[row]))}


def unwatched_draw():
    with torch.random.fork_rng():
        return torch.rand(()).item()


@pytest.mark.slow
@pytest.mark.parametrize(
    "parts",
    [
        noisy_samples(lambda: torch.rand(())),
        noisy_samples(np.random.rand),
        noisy_samples(random.random),
        noisy_samples(unwatched_draw),
        {"model": lambda: AlwaysDropping(4, 2)},
    ],
)
def test_nothing_random_is_reused(parts):
    own = task(**parts)
    client = learner(own, method=method())
    results = [work(client, seed) for seed in range(4)]
    assert results == [work(learner(own, method=method()), seed) for seed in range(4)]
    assert len({result.loss for result in results}) == 4
    assert client.counts()["gradient_hits"] == 0


def test_training_accuracy_is_counted_for_every_update():
    client = learner(task(), method=method(), select="feddance")
    accuracies = {work(client, seed).accuracy for seed in range(4)}
    assert len(accuracies) == 1
    assert None not in accuracies


def test_the_cache_drops_the_gradient_that_was_unused_for_longest(monkeypatch):
    client = learner(task(), method=method())
    monkeypatch.setattr(gradient_cache, "MOST_BYTES", 2 * client.facts.init["theta"].nbytes)
    for node, bin in [("t0", 0), ("t0", 0), ("t1", 0), ("t0", 0), ("t1", 1), ("t0", 0), ("t1", 0)]:
        work(client, 1, node, bin)
    assert client.counts() == {"gradient_misses": 5, "gradient_hits": 2}


@pytest.mark.slow
def test_the_recorded_difference_is_that_from_the_central_difference():
    own, device = task(model=network), CentralDifference(h=0.3)
    client = learner(own, method=method(FromGradient(charged_as=device, compare_every=1)))
    found, literal = work(client, 1), work(learner(own, method=method(device)), 1)
    theta = vector(client.facts.init["theta"])
    length = norm(client.task.objective(client.task.rows("t1")[:8]).gradient(theta)[1])
    gap = abs(vector(found.sent["scalars"])[0] - vector(literal.sent["scalars"])[0])
    assert gap > 0.001 * length
    assert found.metrics == {"slope_difference": pytest.approx(gap / length, rel=1e-3)}
    assert found.sent == work(learner(own, method=method()), 1).sent


def test_a_model_that_drops_gradients_is_refused():
    class Detaching(nn.Linear):
        def forward(self, x):
            return nn.functional.linear(x, self.weight.detach(), self.bias)

    with pytest.raises(ArithmeticError, match="by backpropagation"):
        learner(task(model=lambda: Detaching(4, 2)), method=method())


@pytest.mark.parametrize("size", [1, 7, BLOCK + 1])
def test_cheap_probes_have_the_same_bits_alone_and_together(size):
    together = directions(2**64 - 1, 3, size, "gaussian16")
    for index, probe in enumerate(together):
        assert probe.tobytes() == direction(2**64 - 1, index, size, "gaussian16").tobytes()


def test_cheap_probes_are_normal_and_independent():
    probes = directions(5, 4, 200_000, "gaussian16").astype(np.float64)
    assert probes @ probes.T / 200_000 == pytest.approx(np.eye(4), abs=0.015)
    assert np.mean(probes**4) == pytest.approx(3, abs=0.05)
    assert np.mean(probes > 1.96) == pytest.approx(0.025, abs=0.001)


def test_products_with_long_probes_are_accurate():
    *probes, gradient = directions(1, 4, 1_000_000, "gaussian16")
    exact = np.array(probes, np.float64) @ gradient.astype(np.float64)
    found = inner_products(np.array(probes), gradient)
    assert found == pytest.approx(exact, abs=1e-5 * norm(gradient))


@pytest.mark.parametrize("count", [1, 10])
def test_a_long_upload_has_the_bits_of_the_plain_sum(count):
    probes = directions(1, count, 2 * BLOCK + 1, "gaussian")
    probes[:, :9] = 0
    slopes = -np.abs(direction(2, 0, count, "gaussian"))
    plain = np.add.reduce(slopes[:, None] * probes, axis=0) / count
    assert upload(slopes, probes).tobytes() == plain.tobytes()


@pytest.mark.slow
@pytest.mark.real
def test_a_real_run_equals_its_simulation(tmp_path):
    condition = flame.Condition(
        task="toy",
        method=flame.ForwardGradient(
            estimator=FromGradient(compare_every=3), perturb=MeanOf(distribution="gaussian16")
        ),
        commit=[{"type": "cap", "max": 3}],
        stop={"rounds": 3},
    )
    pair = flame.pair(condition, runs=tmp_path, wait=False)
    assert pair.verdict == "EQUAL"
    real, sim = (sorted(slope_differences(RunDir(run.path))) for run in (pair.real, pair.sim))
    assert real == sim != []
