"""The shortcuts of picture models give the bits of plain torch."""

import copy
from contextlib import nullcontext

import pytest
import torch
from torch import nn
from torch.utils.checkpoint import checkpoint

import flame
from flame.examples.async_cifar10.pictures import Block
from flame.tasks.kernels import cropping, pooling, shortcuts
from flame.tasks.kernels.shortcuts import Shortcuts
from flame.tensors import fused

needs_compiler = pytest.mark.skipif("fused.library() is None", reason="there is no C compiler")


@pytest.fixture(autouse=True)
def small_and_seeded(monkeypatch):
    monkeypatch.setattr(cropping, "SMALLEST", 1)
    monkeypatch.setattr(pooling, "SMALLEST", 1)
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    with torch.random.fork_rng():
        torch.manual_seed(0)
        yield
    torch.set_num_threads(threads)


def pictures(*shape):
    return torch.randn(shape).clone(memory_format=torch.channels_last)


def convolution(inputs=32, outputs=48, **options):
    return nn.Conv2d(inputs, outputs, 3, **{"padding": 1, "bias": False, **options})


def bits(tensor):
    return tensor.detach().contiguous().numpy().tobytes()


def compare(module, x, loss=lambda output, x: output.sin().sum()):
    """Assert that output and gradients are torch's own. Returns the last step of the shortcut."""
    passes = []
    for scope in (nullcontext(), Shortcuts(module)):
        module.zero_grad()
        leaf = x.detach().requires_grad_()
        with scope:
            output = module(leaf)
            loss(output, leaf).backward()
        gradients = [tensor.grad for tensor in (leaf, *module.parameters()) if tensor.requires_grad]
        passes.append([(bits(tensor), tensor.stride()) for tensor in (output, *gradients)])
    assert all(own == ours for own, ours in zip(*passes, strict=True))
    assert not any("forward" in vars(layer) for layer in module.modules())
    return output.grad_fn.name()


@needs_compiler
@pytest.mark.parametrize(
    "shape", [(3, 6, 24, 24), (1, 10, 5, 7), (2, 3, 2, 2), (2, 20, 3, 231), (1, 63, 4, 70)]
)
def test_pooling_picks_the_same_pixels_among_ties_and_nans(shape):
    x = pictures(*shape).round_()  # also -0.0, which equals 0.0
    for odd in (torch.nan, torch.inf, -torch.inf):
        x[torch.rand(shape) < 0.1] = odd
    x[0, 0] = -torch.inf
    weights = torch.randn(nn.MaxPool2d(2)(x).shape)
    step = compare(nn.MaxPool2d(2), x, lambda output, x: (output * weights).sum())
    assert step == "_MaxPoolBackward"


@pytest.mark.parametrize(
    "options", [{"stride": 1}, {"padding": 1}, {"dilation": 2, "stride": 2}, {"ceil_mode": True}]
)
def test_other_pooling_is_left_to_torch(options):
    assert compare(nn.MaxPool2d(2, **options), pictures(2, 6, 7, 7)) != "_MaxPoolBackward"


def test_pooling_needs_no_compiler(monkeypatch):
    monkeypatch.setattr(fused, "library", lambda: None)
    assert compare(nn.MaxPool2d(2), pictures(2, 6, 8, 8)) != "_MaxPoolBackward"


@pytest.mark.parametrize("batch", [1, 7, 32])
@pytest.mark.parametrize(
    ("pixels", "options"),
    [
        ((1, 1), {}),
        ((1, 1), {"bias": True}),
        ((2, 2), {"stride": 2}),
        ((1, 2), {"stride": 2}),
        ((2, 2), {}),
        ((3, 3), {"stride": 3}),
        ((1, 1), {"groups": 2}),
        ((1, 1), {"padding_mode": "replicate"}),
    ],
)
def test_convolutions_have_the_same_bits(batch, pixels, options):
    x = pictures(batch, 32, *pixels).relu_()
    compare(convolution(**options), x)
    compare(convolution(**options), x.clone(memory_format=torch.contiguous_format))


def test_the_last_stage_of_resnet18_has_the_same_bits():
    blocks = nn.Sequential(Block(256, 512, nn.BatchNorm2d), Block(512, 512, nn.BatchNorm2d))
    compare(blocks, pictures(32, 256, 2, 2))


@pytest.mark.parametrize(("pixels", "stride"), [(1, 1), (2, 2)])
def test_cropping_is_right_also_where_its_bits_differ(pixels, stride, monkeypatch):
    monkeypatch.setattr(cropping, "tried", lambda plan, *layouts: plan)
    layer = convolution(stride=stride)
    x = pictures(8, 32, pixels, pixels).requires_grad_()
    with Shortcuts(layer):
        output = layer(x)
    assert output.grad_fn.name() == "_CroppedBackward"
    ours, own = (
        (result, *torch.autograd.grad(result.sin().sum(), (x, *layer.parameters())))
        for result in (output, layer(x))
    )
    torch.testing.assert_close(ours, own)


def test_a_shape_whose_last_bits_differ_is_not_cropped(monkeypatch):
    weight_gradient = cropping.Plan.weight_gradient

    def rounded_otherwise(*arguments):
        return weight_gradient(*arguments).nextafter_(torch.zeros(()))

    monkeypatch.setattr(cropping.Plan, "weight_gradient", rounded_otherwise)
    monkeypatch.setattr(cropping, "tried", cropping.tried.__wrapped__)
    assert compare(convolution(), pictures(8, 32, 1, 1)) != "_CroppedBackward"


def test_a_diverged_model_has_the_same_bits():
    layer, x = convolution(), pictures(8, 32, 1, 1)
    compare(layer, x, lambda output, x: (output * torch.inf).sum())
    layer.weight.data[0] = torch.inf
    compare(layer, x)


def network():
    return nn.Sequential(
        nn.Conv2d(3, 6, 3, padding=1),
        nn.MaxPool2d(2),
        convolution(6, 32, stride=2),
        nn.ReLU(inplace=True),
        convolution(32, 32),
        nn.Flatten(),
    )


def test_second_derivatives_have_the_same_bits():
    def penalty(output, x):
        [slope] = torch.autograd.grad(output.sin().sum(), x, create_graph=True)
        return slope.square().sum()

    compare(network(), pictures(8, 3, 4, 4), penalty)


def test_a_single_channel_has_the_same_bits():
    compare(nn.Conv2d(1, 256, 33, padding=1, bias=False), torch.randn(4, 1, 31, 31))


def test_a_batch_of_backward_passes_has_the_same_bits():
    layer, x = convolution(), pictures(4, 32, 1, 1).requires_grad_()
    directions, gradients = torch.randn(2, 4, 48, 1, 1), []
    for scope in (nullcontext(), Shortcuts(layer)):
        with scope:
            [of_x] = torch.autograd.grad(layer(x), x, directions, is_grads_batched=True)
        gradients.append(bits(of_x))
    assert gradients[0] == gradients[1]


def test_frozen_weights_and_recomputed_activations():
    class Recomputed(nn.Sequential):
        def forward(self, x):
            return checkpoint(super().forward, x, use_reentrant=False)

    module = Recomputed(*network())
    module[4].weight.requires_grad_(False)
    compare(module, pictures(9, 3, 4, 4))


def test_transforms_copies_and_a_forward_of_the_user_are_left_alone():
    module, x = network(), pictures(8, 3, 4, 4)
    expected = torch.func.jvp(module, (x,), (x,))
    module[1].forward = own = module[1].forward
    with Shortcuts(module):
        torch.testing.assert_close(torch.func.jvp(module, (x,), (x,)), expected, rtol=0, atol=0)
        twin = copy.deepcopy(module)
    assert module[1].forward is own
    assert twin[4].forward.__self__ is twin[4]


def test_a_patched_class_keeps_its_patch(monkeypatch):
    monkeypatch.setattr(nn.MaxPool2d, "forward", lambda layer, x: nn.functional.avg_pool2d(x, 2))
    assert compare(nn.MaxPool2d(2), pictures(2, 6, 8, 8)).startswith("AvgPool")


class Pictures(flame.Task):
    def model(self):
        return network()

    def train(self):
        return torch.randn(40, 3, 4, 4), torch.randint(32, (40,))

    def test(self):
        return torch.rand(8, 3, 4, 4), torch.randint(32, (8,))


def test_a_run_trains_the_same_model(tmp_path, monkeypatch):
    condition = flame.Condition(
        task=Pictures(),
        method=flame.LocalSgd(),
        trainers=2,
        goal=2,
        concurrency=2,
        stop={"commits": 2},
    )
    models, is_plain_pass, answers = [], shortcuts._is_plain_pass, []

    def watched(x):
        answers.append(is_plain_pass(x))
        return answers[-1]

    for name, allowed in (("with", watched), ("without", lambda x: False)):
        monkeypatch.setattr(shortcuts, "_is_plain_pass", allowed)
        run = flame.run(condition, flame.World(pool=0), runs=tmp_path / name)
        models.append((run.path / "model.safetensors").read_bytes())
    assert any(answers)
    assert models[0] == models[1]
