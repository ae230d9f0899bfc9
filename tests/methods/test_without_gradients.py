"""Methods that need only forward passes, on models that have no gradient or only 16 bits."""

import tracemalloc

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.core.progress import Progress
from flame.errors import ConfigError
from flame.policies.server_opt import StepView, TrustRatio
from flame.vectors import norm

X = torch.randn(16, 8, generator=torch.Generator().manual_seed(0))
Y = 0.8 * X.sum(1, keepdim=True)
ALONE = {"clients": 1, "buffer_size": 1, "concurrency": 1, "eval": {"initial": True}}


class OnlyForward(torch.autograd.Function):
    @staticmethod
    def forward(context, x):
        return x.clone()


class Odd(nn.Linear):
    def forward(self, x):
        x = super().forward(x)
        if self.kind == "rounded":
            return (x * 1000).round() / 1000
        if self.kind == "detached":
            return x.detach()
        if self.kind == "random":
            return x + 5 * torch.randn_like(x)
        return OnlyForward.apply(x) if self.kind == "only_forward" else x


class Sums(flame.Task):
    kind: str = "plain"
    dtype: str = "float32"

    def model(self):
        layer = Odd(8, 1, bias=False, dtype=getattr(torch, self.dtype))
        layer.kind = self.kind
        nn.init.constant_(layer.weight, 0.75)
        return layer

    def train(self):
        return X.to(getattr(torch, self.dtype)), Y

    def test(self):
        return -self.train()[0], -Y  # other rows with the same loss

    def loss(self, outputs, y):
        return (outputs.float() - y).square().mean(1)


def by_differences(task, **more):
    settings = {"commit": ["agg_goal"], "stop": {"rounds": 60}, **ALONE, **more}
    return flame.Condition(task=task, baseline="fwdllm", **settings)


@pytest.mark.slow
@pytest.mark.warns("are uncertain")
@pytest.mark.warns("multiplies in float16", dtype="float16")
@pytest.mark.parametrize("dtype", ["float32", "float16"])
@pytest.mark.parametrize("kind", ["rounded", "detached", "only_forward"])
def test_central_differences_train_through_a_layer_without_a_gradient(kind, dtype, tmp_path):
    condition = by_differences(Sums(kind=kind, dtype=dtype), hardware=["raspberry_pi_5"])
    losses = flame.run(condition, runs=tmp_path).curve()["loss"]
    assert losses[-1] < losses[0] / 2


def test_a_random_loss_is_refused(tmp_path):
    with pytest.raises(ConfigError, match="the same finite loss twice"):
        flame.run(by_differences(Sums(kind="random")), runs=tmp_path)


@pytest.mark.slow
@pytest.mark.warns("`shares: uniform` has had no effect", baseline="decomfl")
@pytest.mark.parametrize("baseline", ["fedkseed", "decomfl"])
def test_clients_in_16_bits_have_the_model_that_is_scored(baseline, tmp_path):
    method = {"lr": 0.003, "steps": 4, "eps": 0.01, "batch_size": 16}
    settings = {"method": method, "stop": {"rounds": 40}, **ALONE}
    condition = flame.Condition(task=Sums(dtype="bfloat16"), baseline=baseline, **settings)
    curve = flame.run(condition, runs=tmp_path).curve()
    assert curve["loss"][-1] < curve["loss"][0] / 2
    at_server = curve["loss"][-11:-1].mean()
    assert curve["train_loss"][-10:].mean() == pytest.approx(at_server, rel=0.4)


class Deep(Sums):
    def model(self):
        layers = (nn.Linear(128, 128) for _ in range(16))
        return nn.Sequential(nn.Linear(8, 128), *layers, nn.Linear(128, 1))


@pytest.mark.slow
@pytest.mark.warns("are uncertain")
def test_decomfl_holds_one_snapshot():
    settings = {"method": {"probes": 1}, "hardware": ["raspberry_pi_5"], "stop": {"rounds": 3}}
    priced = flame.price(flame.Condition(task=Deep(), baseline="decomfl", **settings, **ALONE))
    weights = sum(each.nbytes for each in Deep().model().parameters())
    assert 2 <= priced["peak_bytes"][0] / weights < 2.2


@pytest.mark.slow
def test_the_trust_ratio_steps_in_the_memory_of_its_result():
    theta, aggregate = np.random.default_rng(0).standard_normal((2, 2_000_000), np.float32)
    tracemalloc.start()
    try:
        moved, _ = TrustRatio().step(
            theta, aggregate, StepView(Progress(0, 0, 0, 0, 0), 1, 1), None
        )
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 1.5 * theta.nbytes
    step = 0.02 * norm(theta) * (aggregate.astype(np.float64) / norm(aggregate))
    assert np.array_equal(moved, (theta - step).astype(np.float32))
