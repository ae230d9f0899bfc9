"""Central differences whose passes share a call: the loop's values, or a refusal with its cause."""

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.errors import ConfigError
from flame.methods.forward_gradient.estimators import CentralDifference
from flame.methods.forward_gradient.perturb import MeanOf
from flame.methods.forward_gradient.perturb.random_directions import directions
from flame.tasks.training_accuracy import Tally
from flame.vectors import norm, vector
from tests.tasks.pytorch.tasks import X, learner, task, work


class Recurrent(nn.Module):
    def __init__(self):
        super().__init__()
        self.lstm, self.out = nn.LSTM(2, 5, batch_first=True), nn.Linear(5, 2)

    def forward(self, x):
        return self.out(self.lstm(x.view(-1, 2, 2))[0][:, -1])


def attention():
    layer = nn.TransformerEncoderLayer(2, 1, 4, batch_first=True, norm_first=True)
    return nn.Sequential(nn.Unflatten(1, (2, 2)), layer, nn.Flatten(), nn.Linear(4, 2))


def convolution():
    layers = [nn.Conv2d(1, 3, 3, padding=1), nn.BatchNorm2d(3), nn.ReLU(), nn.MaxPool2d(2)]
    return nn.Sequential(nn.Unflatten(1, (1, 2, 2)), *layers, nn.Flatten(), nn.Linear(3, 2))


def tied():
    layer = nn.Linear(4, 4)
    return nn.Sequential(layer, nn.Tanh(), nn.Dropout(), layer, nn.Linear(4, 2))


def method(chunk, distribution="gaussian"):
    perturb = MeanOf(probes=5, distribution=distribution)
    return flame.ForwardGradient(estimator=CentralDifference(chunk=chunk), perturb=perturb)


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("model", [attention, convolution, tied])
@pytest.mark.parametrize(("chunk", "distribution"), [(2, "gaussian"), (9, "gaussian16")])
def test_a_job_is_that_of_the_loop(model, chunk, distribution):
    own = task(model=model)
    batched, looping = (learner(own, method=method(each, distribution)) for each in (chunk, None))
    found, right = work(batched), work(looping)
    delta, right_delta = (vector(each.sent["delta"]) for each in (found, right))
    assert norm(delta - right_delta) < 1e-3 * norm(right_delta)
    assert found.loss == pytest.approx(right.loss, rel=1e-6)
    assert (found.passes, found.probes) == (right.passes, right.probes) == (10, 5)
    assert method(chunk).unit_cost(20) == method(None).unit_cost(20)
    assert work(batched) == found


def test_a_chunk_takes_one_call_and_counts_the_hits_of_each_pass():
    opened, seen = learner(task(), method=method(2)).task, {}
    theta, calls = vector(opened.facts.init["theta"]), []
    probes = directions(0, 5, theta.size, "gaussian")
    opened.model.module.register_forward_hook(lambda *given: calls.append(1))
    for chunk in (1, 2):
        calls.clear()
        batch = (tally := Tally()).watch(opened).objective(opened.rows("t0"))
        CentralDifference(h=0.5, chunk=chunk).measure(batch, theta, probes)
        seen[chunk] = tally.right, tally.seen
    assert len(calls) == 3
    assert seen[1] == seen[2]


class Branching(nn.Linear):
    def forward(self, x):
        z = super().forward(x)
        return z if z.sum() > 0 else 2 * z


class Listing(nn.Linear):
    def __init__(self, *sizes):
        super().__init__(*sizes)
        self.kept = [self.bias]

    def forward(self, x):
        return nn.functional.linear(x, self.weight, self.kept[0])


@pytest.mark.parametrize(
    ("model", "cause"),
    [
        (lambda: Branching(4, 2), "data-dependent control flow"),
        (lambda: Listing(4, 2), "reads a parameter from elsewhere"),
        (Recurrent, "lstm"),
    ],
)
def test_a_model_that_cannot_be_batched_is_refused(model, cause):
    with pytest.raises(ConfigError, match=f"estimator.chunk.*{cause}"):
        learner(task(model=model), method=method(2))
    assert np.isfinite(work(learner(task(model=model), method=method(1))).loss)


def test_a_gap_in_the_data_is_named():
    x = X.clone()
    x[:40, 0] = torch.nan
    with pytest.raises(ConfigError, match="NaN"):
        work(learner(task(x), method=method(2)))
