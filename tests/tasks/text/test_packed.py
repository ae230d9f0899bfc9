"""`padding: minimal` gives the results of fixed padding, for less work."""

import numpy as np
import pytest
import torch
from torch.utils.flop_counter import FlopCounterMode

from flame.methods.forward_gradient.estimators import CentralDifference
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import tensor
from tests.tasks.text.learners import first_bin, off_start

pytestmark = [pytest.mark.slow, pytest.mark.text]


@pytest.fixture
def both(text_condition, tiny):
    def make(kind, trainable, method="backprop"):
        task = {"type": "text", "data": "small", "model": str(tiny(kind)), "trainable": trainable}
        return [
            open_learner(text_condition(task=task | {"padding": padding}, method=method))
            for padding in ("fixed", "minimal")
        ]

    return make


def results(learner):
    batch, theta = first_bin(learner), off_start(learner)
    weights = {"theta": tensor(theta)}
    yield from batch.jvp(theta, np.random.default_rng(1).standard_normal((2, theta.size)))
    yield from batch.gradient(theta, recompute=theta.size > 132)
    yield learner.task.evaluate(weights).loss
    ids = torch.tensor([[101, 7, 8, 102, 0], [101, 102, 0, 0, 0]])
    yield learner.task.module(weights)(ids, (ids > 0).long()).detach().numpy()


@pytest.mark.parametrize(
    ("kind", "trainable", "method"),
    [
        ("distilbert", "adapter", "backprop"),
        ("distilbert", {"type": "adapter", "last_layers": 2}, "local_sgd"),
        ("distilbert", "head", "backprop"),
        ("bert", "adapter", "local_sgd"),
        ("bert", {"type": "lora", "last_layers": 2}, "backprop"),
        ("roberta", "bitfit", "backprop"),
        ("albert", "bitfit", "backprop"),
        ("albert", "head", "local_sgd"),
    ],
)
def test_results_are_equal_within_rounding(both, kind, trainable, method):
    fixed, minimal = both(kind, trainable, method)
    assert (fixed.facts.layout, fixed.facts.init) == (minimal.facts.layout, minimal.facts.init)
    for expected, got in zip(results(fixed), results(minimal), strict=True):
        assert got == pytest.approx(expected, abs=1e-5 * float(np.abs(expected).max()))


def test_probes_take_a_quarter_of_the_operations(both):
    def operations(learner):
        theta = off_start(learner)
        with FlopCounterMode(display=False) as counter:
            CentralDifference().measure(first_bin(learner), theta, np.ones((4, theta.size)))
        return counter.get_total_flops()

    fixed, minimal = map(operations, both("distilbert", "adapter"))
    assert minimal < fixed / 4
