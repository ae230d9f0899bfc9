"""What trains in a plain torch loop trains in flame, with the same numbers."""

from copy import deepcopy

import pytest
import torch
from torch import nn
from torch.nn import functional

import flame
from tests.tasks.pytorch import plain, workloads
from tests.tasks.pytorch.plain import condition, gaps
from tests.tasks.pytorch.small import Mlp


@pytest.mark.slow
@pytest.mark.parametrize("kind", workloads.WORKLOADS)
def test_weights_and_metrics_are_those_of_a_plain_loop(kind, tmp_path):
    run = flame.run(condition(kind()), runs=tmp_path)
    assert gaps(kind(), run) == pytest.approx((0, 0), abs=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [workloads.Cnn, workloads.Vae])
def test_the_pair_is_exact(kind, tmp_path):
    pair = flame.pair(condition(kind()), workers=1, wait=False, runs=tmp_path)
    assert pair.passed, pair.failed
    assert pair.real.curve()["loss"].equals(pair.sim.curve()["loss"])


class OnVectors(flame.FedAvg):
    def correct_gradient(self, gradient, x, given):
        return gradient.copy()  # tensors have no `copy`


class OwnLoop(flame.Algorithm):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("method", ["local_sgd", f"{__name__}:OnVectors", f"{__name__}:OwnLoop"])
def test_schedule_clipping_and_drop_last_are_those_of_torch(method, tmp_path):
    def train(task, model, batches, client, version):
        optimizer = plain.optimizer_of(task, model, [1, 0.75, 0.25][version])
        for batch in batches[:-1]:
            optimizer.zero_grad()
            task.plain(model, batch)[0].backward()
            assert nn.utils.clip_grad_norm_(model.parameters(), 0.2) > 0.2
            optimizer.step()

    settings = {"type": method, "drop_last": True, "max_grad_norm": 0.2}
    settings["lr_schedule"] = {"type": "cosine", "rounds": 3}
    run = flame.run(condition(Mlp(), settings), runs=tmp_path)
    assert gaps(Mlp(), run, train) == pytest.approx((0, 0), abs=1e-5)


@pytest.mark.parametrize(
    ("schedule", "rates"),
    [
        ({"type": "step", "gamma": 0.5, "every": 2}, [1, 1, 0.5, 0.5, 0.25]),
        ({"type": "linear", "rounds": 2, "final": 0.2, "warmup": 1}, [0.5, 1, 0.6, 0.2, 0.2]),
    ],
)
def test_a_schedule_scales_all_learning_rates(schedule, rates):
    methods = [*map(flame.FedRep(lr=1, head_lr=2, lr_schedule=schedule).at_version, range(5))]
    assert [each.lr for each in methods] == pytest.approx(rates)
    assert [each.head_lr / 2 for each in methods] == pytest.approx(rates)


@pytest.mark.slow
def test_moon_is_that_of_a_plain_loop(tmp_path):
    last, contrasts = {}, {}

    def train(task, model, batches, client, version):
        optimizer, shared = plain.optimizer_of(task, model), deepcopy(model).eval()
        for x, y in batches:
            z = model[:3](x)
            good, bad = (
                (functional.cosine_similarity(z, each[:3](x).detach()) / 0.5).exp()
                for each in (shared, last.get(client, shared))
            )
            contrast = -(good / (good + bad)).log().mean()
            contrasts.setdefault((version, client), []).append(contrast.item() / len(batches) / 2)
            optimizer.zero_grad()
            (functional.cross_entropy(model[3](z), y) + 5 * contrast).backward()
            optimizer.step()
        last[client] = model.eval()

    moon = {"type": "examples/digits/moon.py:Moon", "mu": 5}
    run = flame.run(condition(Mlp(), moon), runs=tmp_path)
    assert gaps(Mlp(), run, train) == pytest.approx((0, 0), abs=1e-5)
    assert gaps(Mlp(), run)[0] > 1e-3, "it isn't FedAvg"
    assert run.curve()["train_contrast"][-1] == pytest.approx(
        sum(contrasts[2, 0] + contrasts[2, 1])
    )


class Half(Mlp):
    """Its parameters have 16 bits, or with `autocast` its arithmetic."""

    dtype: str = "float32"

    def model(self):
        return nn.Linear(5, 3, dtype=getattr(torch, self.dtype))

    def sample(self, row):
        return (torch.randn(5) + row % 3).to(getattr(torch, self.dtype)), row % 3

    def plain(self, model, batch):
        with torch.autocast("cpu", getattr(torch, self.autocast or "half"), bool(self.autocast)):
            return super().plain(lambda x: model(x).float(), batch)


@pytest.mark.slow_except("autocast-float16")
@pytest.mark.parametrize("dtype", ["bfloat16", "float16"])
@pytest.mark.parametrize("setting", ["dtype", "autocast"])
def test_sixteen_bits_train_as_in_a_plain_loop(setting, dtype, tmp_path):
    task = Half(**{setting: dtype})
    assert gaps(task, flame.run(condition(task), runs=tmp_path)) == pytest.approx((0, 0), abs=1e-5)
