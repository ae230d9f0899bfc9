"""A loss or metric that compares each output with every label by mistake is refused."""

import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional

import flame
from flame.system.warning import Refusal
from tests.refusals import assert_refused
from tests.tasks.pytorch.tasks import X, Y, condition, learner, task

VALUES = X[:, 0] + 100  # above all first outputs, so their absolute error ignores the order
pytestmark = pytest.mark.filterwarnings("ignore::flame.tasks.task.TaskWarning")


def regression(y=VALUES, **parts):
    return task(y=y, **{"model": lambda: nn.Linear(4, 1)} | parts)


def mistakes(made):
    return [str(each) for each in learner(made).task.warnings() if isinstance(each, Refusal)]


def flat_model():
    return nn.Sequential(nn.Linear(4, 1), nn.Flatten(0))


def squared(outputs, y):
    return (outputs - y).square().mean()


def ranking(outputs, y):
    return functional.softplus(-(outputs - outputs.flatten()) * (y[:, None] - y).sign()).mean()


def balanced(outputs, y):
    return functional.cross_entropy(-(outputs - y).square(), torch.arange(len(y)))


WRONG = {
    "loss": regression(loss=squared),
    "flat outputs": regression(VALUES[:, None], model=flat_model, loss=squared),
    "mae": regression(metrics=lambda o, y: {"mae": (o - y).abs().mean()}),
    "l1_loss": regression(metrics=lambda o, y: {"mae": functional.l1_loss(o, y)}),
    "numpy": regression(metrics=lambda o, y: {"mae": np.abs(o.numpy() - y.numpy()).mean()}),
    "second": regression(metrics=lambda o, y: {"a": squared(o.flatten(), y), "b": squared(o, y)}),
    "accuracy": regression(Y, metrics=lambda o, y: {"accuracy": ((o > 0) == y).float().mean()}),
}
RIGHT = {
    "the remedy": regression(loss=lambda o, y: squared(o.reshape(y.shape), y)),
    "a column": regression(loss=lambda o, y: squared(o[:, 0], y)),
    "labels as a column": regression(loss=lambda o, y: squared(o, y[:, None])),
    "equal shapes": regression(model=flat_model, loss=squared),
    "ranking": regression(loss=ranking),
    "balanced mse": regression(loss=balanced),
    "no pairs": regression(metrics=lambda o, y: {"bias": (o - y).mean(), "spread": o.std()}),
}


@pytest.mark.parametrize("name", WRONG)
def test_a_function_that_broadcasts_is_a_mistake(name):
    (said,) = mistakes(WRONG[name])
    assert "compares each output with every label" in said


@pytest.mark.parametrize("name", RIGHT)
def test_a_right_function_is_none(name):
    assert mistakes(RIGHT[name]) == []


@pytest.mark.slow
def test_no_run_starts(tmp_path):
    of = condition(WRONG["mae"])
    assert_refused(lambda: flame.run(of, runs=tmp_path), "`metrics`", "outputs.reshape(y.shape)")
