"""Fused optimizers against torch's usual ones, and the default `fit` in FedAvg's loop."""

import pytest
import torch
from torch import nn
from torch.testing import assert_close

import flame
from flame.methods.steps.optimizer import Optimizer
from flame.methods.steps.torch_loop import TorchLoop
from flame.methods.steps.torch_optimizers import BareSgd
from flame.tasks.device import Device
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.kernel_replay.recorded_passes import RecordedPass

MOMENTUM = {"type": "SGD", "momentum": 0.9, "weight_decay": 0.1}
LAYOUTS = {
    "usual": lambda slope: slope,
    "transposed": lambda slope: slope.mT.contiguous().mT,
    "repeated": lambda slope: slope[:1].expand_as(slope),
    "sparse": lambda slope: slope.to_sparse(1),
}


def weights(dtype=torch.float32):
    torch.manual_seed(0)
    return nn.ParameterList(torch.randn(7, 19, dtype=dtype) for _ in range(2))


def descend(tensors, step, layout=LAYOUTS["usual"]):
    """The second tensor gets its first gradient late."""
    torch.manual_seed(1)
    for count in (1, 2, 1, 2):
        for place, each in enumerate(tensors):
            each.grad = layout(torch.randn(7, 19).to(each.dtype)) if place < count else None
        step()
    return torch.stack([*tensors]).detach()


def by_torch(options, layout=LAYOUTS["usual"], dtype=torch.float32):
    tensors, options = weights(dtype), dict(options)
    optimizer = getattr(torch.optim, options.pop("type"))(tensors, lr=0.1, **options)
    return descend(tensors, optimizer.step, lambda slope: layout(slope).to_dense())


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16], ids=str)
@pytest.mark.parametrize(
    "options",
    [
        MOMENTUM,
        {"type": "SGD", "weight_decay": 0.1},
        {"type": "AdamW"},
        {"type": "Adam", "foreach": True},
    ],
    ids=str,
)
def test_gradients_of_any_layout_give_torchs_steps(options, dtype, layout):
    parameters = Parameters(weights(dtype), Device())
    assert parameters.fuse_steps() == (dtype == torch.float32)
    steps = TorchLoop(parameters, Optimizer(**options), 0.1, None, {})
    found = descend(parameters.tensors, steps.step, LAYOUTS[layout])
    assert_close(found, by_torch(options, LAYOUTS[layout], dtype))


@pytest.mark.slow
@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_users_loop_may_change_the_layout_of_a_weight(layout):
    tensors = [*weights()]
    optimizer = BareSgd(tensors, 0.1, 0.9, 0.1, fused=True)

    def step():
        for each in tensors:
            each.grad = None if each.grad is None else each.grad.to_dense()
        optimizer.step()
        tensors[0].data = LAYOUTS["transposed"](tensors[0].data)

    assert_close(descend(tensors, step, LAYOUTS[layout]), by_torch(MOMENTUM, LAYOUTS[layout]))


class Rows(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(6, 9), nn.ReLU(), nn.Dropout(0.1), nn.Linear(9, 3))

    def train(self):
        return torch.randn(90, 6), torch.arange(90) % 3

    def test(self):
        return torch.rand(30, 6), torch.arange(30) % 3


class FrozenRows(Rows):
    def model(self):
        model = super().model()
        model[0].requires_grad_(False)
        return model


class DefaultFit(flame.Algorithm):
    def send(self, server, client):
        return {name: 0.9 * each for name, each in server.weights.items()}


class WrittenFit(DefaultFit):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))


@pytest.mark.slow
@pytest.mark.warns("times on ")
@pytest.mark.parametrize(
    ("task", "kernels", "options", "is_replayed"),
    [
        (Rows, "fused", {}, True),
        (Rows, "fused", {"optimizer": MOMENTUM, "max_grad_norm": 0.5}, True),
        (Rows, "plain", {}, False),
        (FrozenRows, "fused", {}, False),
    ],
)
def test_the_default_fit_has_the_results_and_costs_of_a_written_one(
    tmp_path, monkeypatch, task, kernels, options, is_replayed
):
    replays, run = [], RecordedPass.run
    monkeypatch.setattr(RecordedPass, "run", lambda *given: replays.append(1) or run(*given))
    common = {"task": task(), "kernels": kernels, "clients": 2, "hardware": "phones"}
    default, written = (
        flame.run(
            flame.Condition(method=kind(epochs=3, **options), stop={"rounds": 3}, **common),
            runs=tmp_path,
        )
        for kind in (DefaultFit, WrittenFit)
    )
    assert bool(replays) == is_replayed
    assert_close(default.model().state_dict(), written.model().state_dict(), atol=0, rtol=0)
    columns = "time", "energy", "loss"
    assert default.curve()[columns].equals(written.curve()[columns])
    losses = (run.frame("trainer_round")["loss"].to_list() for run in (default, written))
    assert next(losses) == next(losses)
