"""A shortcut switches itself off if torch lacks its private name."""

import sys
from contextlib import suppress
from types import SimpleNamespace

import pytest
import torch
from torch import nn

import flame
from flame.tasks.kernels import conv_pool
from flame.tasks.kernels.conv_pool_fusion import fuse


class Blobs(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(4, 8), nn.ReLU(), nn.Linear(8, 2))

    def train(self):
        x = torch.randn(200, 4, generator=torch.Generator().manual_seed(0))
        return x, (x[:, 0] > 0).long()

    def test(self):
        x, y = self.train()
        return x + 0.1, y


def trained_model(runs):
    method = flame.FedAvg(steps=30, batch_size=4)
    condition = flame.Condition(task=Blobs(), method=method, clients=2, stop={"rounds": 2})
    return (flame.run(condition, runs=runs).path / "model.safetensors").read_bytes()


@pytest.fixture(scope="module")
def with_shortcuts(tmp_path_factory):
    return trained_model(tmp_path_factory.mktemp("runs"))


LOSSES = {
    "foreach": lambda patch: patch.delattr(torch, "_foreach_sub_"),
    "modes": lambda patch: patch.delattr(torch._C, "_len_torch_dispatch_stack"),
    "engine": lambda patch: patch.setattr(torch.autograd, "Variable", SimpleNamespace()),
    "hooks": lambda patch: patch.setattr(
        "flame.tasks.pytorch.kernel_replay.pure_torch_check.HOOKS", ["gone"]
    ),
    "recording": lambda patch: patch.setitem(
        sys.modules, "flame.tasks.pytorch.kernel_replay.kernel_recorder", None
    ),
}


@pytest.mark.parametrize("lost", LOSSES)
def test_a_run_keeps_its_bits(with_shortcuts, monkeypatch, tmp_path, lost):
    LOSSES[lost](monkeypatch)
    assert trained_model(tmp_path) == with_shortcuts


@pytest.mark.parametrize("name", ["_has_storage", "_is_fwd_grad_enabled"])
def test_convolutions_stay_unfused(monkeypatch, name):
    model, x = nn.Sequential(nn.Conv2d(1, 6, 5), nn.MaxPool2d(2)), torch.ones(2, 1, 12, 12)
    expected = model(x)
    conv_pool.prove.cache_clear()
    monkeypatch.delattr(torch._C, name)
    with suppress(conv_pool.KernelError):
        fuse(model, lambda: model(x))
    assert "_conv_forward" not in vars(model[0])
    assert torch.equal(model(x), expected)
