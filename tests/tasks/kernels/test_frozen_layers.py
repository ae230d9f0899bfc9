"""Accelerated layers against torch's own, in every way of differentiating."""

import pickle
from copy import copy, deepcopy

import pytest
import torch
from torch import nn
from torch.func import functional_call, jvp, vmap
from torch.utils.checkpoint import checkpoint
from transformers.pytorch_utils import Conv1D

from flame.tasks.kernels import choose_kernels
from flame.tasks.kernels.frozen_layers import accelerate, is_accelerated
from flame.tasks.kernels.linear_products import UNPACKED_BFLOAT16, padded_rows
from flame.tasks.task import Setting
from flame.tasks.text.differentiation_modes import _with_checkpoints

PUBLIC = UNPACKED_BFLOAT16


def network():
    torch.manual_seed(1)
    layers = nn.Sequential(
        nn.Linear(8, 128),
        nn.Linear(128, 256),
        nn.SiLU(inplace=True),
        Conv1D(128, 256),
        nn.Linear(128, 130, bias=False),
    )
    layers[1:].requires_grad_(False)
    layers[3].bias.requires_grad_()
    return layers


def inputs():
    return torch.randn(3, 37, 8, generator=torch.Generator().manual_seed(2))


def results(layers):
    x = inputs()
    trained = {name: values for name, values in layers.named_parameters() if values.requires_grad}
    yield layers(x)
    for run in (layers, lambda x: checkpoint(layers, x, use_reentrant=False)):
        yield from torch.autograd.grad(run(x).square().sum(), [*trained.values()])
    (first,) = torch.autograd.grad(layers(x).square().sum(), trained["0.bias"], create_graph=True)
    yield from torch.autograd.grad(first.square().sum(), trained["0.bias"])

    def slope(probe):
        return jvp(lambda values: functional_call(layers, values, (x,)), (trained,), (probe,))[1]

    yield vmap(slope)({name: torch.stack([at, at.cos()]) for name, at in trained.items()})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("asked", "refused", "tolerance"),
    [
        ("float32", "", 1e-5),
        ("int16", "", 1e-3),
        ("bfloat16", "", 2e-2),
        ("bfloat16", "packed bfloat16", 2e-2),
    ],
)
def test_outputs_and_derivatives_are_those_of_torch(verdicts, asked, refused, tolerance):
    verdicts[refused] = "it is too slow"
    fast = network()
    kernels = choose_kernels(Setting(1, (), None, kernels=asked)).applied_to(fast)
    assert [is_accelerated(fast[n]) for n in (0, 1, 3, 4)] == [False] + [bool(kernels.product)] * 3
    for expected, got in zip(results(network()), results(fast), strict=True):
        assert (got - expected).norm() <= tolerance * expected.norm()


@pytest.mark.parametrize("shape", [(1, 8), (4, 8, 8), (33, 8), (0, 8), (8,)])
def test_inputs_of_any_shape_work_with_and_without_padding(shape):
    fast, x = network(), torch.ones(shape)
    accelerate(fast[:3], PUBLIC)
    torch.testing.assert_close(fast[:3](x), network()[:3](x), atol=0.02, rtol=0.02)


def test_copies_are_plain_and_have_their_own_weights():
    fast = network()
    assert accelerate(fast, PUBLIC) == 3
    assert not torch.equal(fast(inputs()), network()(inputs()))
    copies = [deepcopy(fast), pickle.loads(pickle.dumps(fast))]
    fast[1].weight.zero_()
    for each in copies:
        assert torch.equal(each(inputs()), network()(inputs()))


@pytest.mark.parametrize(
    "change",
    [
        lambda layer: layer.weight[5].neg_(),
        lambda layer: layer.weight.data.mul_(2),
        lambda layer: layer.bias.data.add_(1),
        lambda layer: setattr(layer, "weight", nn.Parameter(-layer.weight, requires_grad=False)),
    ],
)
def test_a_frozen_weight_that_changes_is_followed(change):
    fast, plain = network(), network()
    accelerate(fast, PUBLIC)
    fast(inputs())
    change(fast[1])
    change(plain[1])
    assert (fast(inputs()) - plain(inputs())).norm() < 0.02 * plain(inputs()).norm()


@pytest.mark.parametrize(
    "listed", [lambda layer: vars(copy(layer)), vars, lambda layer: vars(layer).items()]
)
def test_a_shallow_copy_computes_with_its_own_weights(listed):
    fast, other, x = network(), nn.Linear(1, 1), torch.ones(2, 128)
    accelerate(fast, PUBLIC)
    vars(other).update(listed(fast[1]))
    other._parameters = {name: -each for name, each in other._parameters.items()}
    torch.testing.assert_close(other(x), -network()[1](x))


def test_a_checkpointed_model_keeps_its_kernels():
    accelerate(fast := network(), PUBLIC)
    assert is_accelerated(_with_checkpoints(fast)[1])


def test_a_weight_that_is_unfrozen_gets_its_gradient():
    fast = network()
    accelerate(fast, PUBLIC)
    fast[1].weight.requires_grad_()
    fast(inputs()).sum().backward()
    assert fast[1].weight.grad.any()


def test_subclasses_and_other_types_are_left_alone():
    class Doubled(nn.Linear):
        def forward(self, x):
            return 2 * super().forward(x)

    layers = nn.ModuleList([Doubled(128, 128), nn.Linear(128, 128).double(), nn.Linear(4, 4)])
    assert accelerate(layers.requires_grad_(False), PUBLIC) == 0


def test_few_shapes_serve_all_lengths_with_little_padding():
    padded = {rows: padded_rows(rows) for rows in range(1, 4097)}
    assert all(rows <= more <= rows * 17 / 16 for rows, more in padded.items())
    assert len(set(padded.values())) < 150
