"""Convolutions that are fused with their pooling, against torch's own."""

import random
import subprocess
import sys
from copy import copy, deepcopy
from functools import partial
from itertools import permutations

import pytest
import torch
from torch import nn
from torch.nn.functional import max_pool2d, relu
from torch.testing import assert_close
from torch.utils.checkpoint import checkpoint, checkpoint_sequential

import flame
from flame.tasks.kernels import conv_pool
from flame.tasks.kernels.conv_pool_fusion import fuse
from flame.tasks.kernels.conv_pool_loops import ConvPoolLoops
from flame.tasks.pytorch.kernel_replay.recorded_passes import RecordedPass
from flame.tasks.task import FUSED_POOLING
from tests.waiting import COMMAND_S


def pool(y):
    return max_pool2d(y, 2)


def block(*shape, **options):
    torch.manual_seed(0)
    return nn.Sequential(nn.Conv2d(*shape, **options), nn.ReLU(), nn.MaxPool2d(2))


def fused_block():
    model, x = block(1, 6, 5), torch.randn(3, 1, 12, 12)
    return model, x, fuse(model, lambda: model(x))


def assert_agrees(model, x, use=nn.Module.__call__):
    def results(net):
        leaves = [x.detach().requires_grad_(), *net.parameters()]
        y = use(net, leaves[0].clone())
        return y, torch.autograd.grad(y.sin().sum(), leaves, materialize_grads=True)

    expected = results(deepcopy(model))
    assert_close(results(model), expected, atol=2e-4, rtol=1e-4)


@pytest.fixture
def compiling_anew():
    conv_pool.prove.cache_clear()
    conv_pool.kernel_for.cache_clear()


@pytest.mark.slow
@pytest.mark.parametrize("shape", [(1, 6, 5), (6, 16, 5), (32, 64, 3), (7, 33, 2)], ids=str)
def test_random_sizes_and_layouts_with_ties_and_nan(shape):
    draw = random.Random(str(shape))
    for _ in range(12):
        model = block(*shape, padding=draw.randrange(3), bias=draw.random() < 0.7)
        x = torch.randn(draw.randint(1, 4), shape[0], draw.randint(6, 15), draw.randint(6, 15))
        for each in (x, *model.parameters()):  # sums of these are exact, so ties stay ties
            each.data = torch.randint_like(each, -2, 3) / 4
        x = draw.choice([x, x.mT, x.contiguous(memory_format=torch.channels_last)])
        assert fuse(model, lambda: model(x)) == 1  # noqa: B023
        assert_agrees(model, x)
        x[0, 0, 3, 3] = torch.nan
        assert_close(model(x), deepcopy(model)(x), equal_nan=True)


@pytest.mark.slow
@pytest.mark.parametrize("shape", [(1, 6, 5), (6, 16, 5)], ids=str)
def test_a_result_has_torchs_layout_for_any_order_of_the_axes(shape):
    model, sizes = block(*shape), (2, shape[0], 12, 10)
    assert fuse(model, lambda: model(torch.ones(sizes))) == 1
    for order in permutations(range(4)):
        x = torch.empty_permuted(sizes, order).normal_()
        assert_close(model(x), deepcopy(model)(x), check_stride=True)


def changed_meanwhile(net, x):
    with torch.no_grad():
        y = net[0](copy := x.clone())
        copy.numpy()[:] = 0
        net[0].weight.data.mul_(2)
        y = pool(y)
    return y + net(x)


def first_used_without_gradients(net, x):
    y = net[0](x)
    with torch.no_grad():
        constant = pool(y.relu())
    return pool(y) * constant


def hooked(net, x):
    seen = []
    net[1].register_forward_hook(lambda part, given, result: seen.append(result))
    return torch.autograd.grad(net(x).square().sum(), seen, create_graph=True)[0]


def with_backward_hook(net, x):
    net[2].register_full_backward_hook(lambda part, slopes, _: (2 * slopes[0],))
    return net(x)


def adapted(net, x):
    layer = copy(net[0])
    layer._parameters = {name: each.sin() for name, each in layer._parameters.items()}
    layer.padding = (1, 1)
    return pool(layer(x))


def dilated(net, x):
    net[0].dilation = (2, 2)
    return net(x)


def changed_before_backward(net, x, layers=3, create_graph=False):
    y = net[:layers](x).sin()
    net[0].weight.data.neg_()
    return torch.autograd.grad(y.sum(), x, create_graph=True)[0] if create_graph else y


class Reversal(torch.autograd.Function):
    forward = staticmethod(lambda ctx, y: y * 1)
    backward = staticmethod(lambda ctx, slope: -slope)


class Reversing(nn.Module):
    def forward(self, x):
        return Reversal.apply(x)


def swapped(net, x):
    net[1] = Reversing()
    return net(x)


def patched(net, x):
    net[1].forward = Reversal.apply
    return net(x)


def hooked_before(net, x):
    net[2].register_forward_pre_hook(lambda part, given: Reversal.apply(given[0]))
    return net(x)


def slope_of_activation(net, x):
    y = net[0](x)
    return torch.autograd.grad(pool(y).square().sum(), y, create_graph=True)[0]


USES = {
    "own function": lambda net, x: pool(Reversal.apply(net[0](x))),
    "swapped layer": swapped,
    "patched layer": patched,
    "hook before": hooked_before,
    "slope of an activation": slope_of_activation,
    "checkpointed parts": lambda net, x: checkpoint_sequential(net, 3, x, use_reentrant=False),
    "other weights": lambda net, x: torch.func.functional_call(
        net, {name: each * 2 for name, each in net.named_parameters()}, x
    ),
    "fx": lambda net, x: torch.fx.symbolic_trace(net)(x),
    "no pictures": lambda net, x: net(x[:0]).sum() + x,
    "shallow copy": adapted,
    "shallow copy of a deep one": lambda net, x: adapted(deepcopy(net), x),
    "dilated": dilated,
    "data before backward": changed_before_backward,
    "data before backward, unpooled": partial(changed_before_backward, layers=2),
    "data before a second derivative": partial(changed_before_backward, create_graph=True),
    "usual": nn.Module.__call__,
    "relu in place": lambda net, x: pool(relu(net[0](x), inplace=True)),
    "scaled in place": lambda net, x: pool(net[0](x).mul_(-2)),
    "result in place": lambda net, x: net(x).mul_(2),
    "skip": lambda net, x: pool(y := net[0](x)) + y.mean() / y.shape[2],
    "returned": lambda net, x: net[:2](x) + 0,
    "other pooling": lambda net, x: max_pool2d(net[0](x[..., 1:]), 2, ceil_mode=True),
    "no batch": lambda net, x: net(x[0]),
    "view": lambda net, x: net(x).view(3, -1),
    "second": lambda net, x: torch.autograd.grad(net(x).sin().sum(), x, create_graph=True)[0],
    "batched": lambda net, x: x * torch.autograd.functional.jacobian(net, x, vectorize=True),
    "vmap": lambda net, x: torch.vmap(net)(x[None]),
    "jvp": lambda net, x: torch.func.jvp(net, (x,), (x,))[1],
    "autocast": lambda net, x: torch.autocast("cpu")(net.forward)(x),
    "checkpoint": lambda net, x: checkpoint(net, x, use_reentrant=False),
    "inference": lambda net, x: x * torch.inference_mode()(net.forward)(x).mean().item(),
    "changed meanwhile": changed_meanwhile,
    "first without gradients": first_used_without_gradients,
    "forward hook": hooked,
    "backward hook": with_backward_hook,
}


@pytest.mark.parametrize("use", USES)
def test_a_use_that_the_trial_has_not_seen_gives_torchs_results(use):
    model, x, count = fused_block()
    assert count == 1
    assert_agrees(model, x, USES[use])


@pytest.mark.slow
def test_a_compiled_model_gives_torchs_results():
    model, x, _ = fused_block()
    assert_agrees(model, x, lambda net, x: torch.compile(net, backend="eager")(x))


class Branching(nn.Module):
    def __init__(self):
        super().__init__()
        self.conv = nn.Conv2d(1, 6, 5)

    def forward(self, x, between=None):
        y = self.conv(x)
        if self.training:
            return y
        return torch.max_pool2d(y if between is None else between(y), 2)


def test_no_pending_result_leaves_a_scope():
    model, x = Branching().eval(), torch.randn(3, 1, 12, 12)
    assert fuse(model, lambda: model(x)) == 1
    assert_agrees(model, x, lambda net, x: net(x, Reversal.apply))
    assert type(model.train()(x)) is torch.Tensor


def test_a_layer_that_is_used_otherwise_is_left_as_it_was():
    model, x = block(1, 6, 5)[:2], torch.randn(3, 1, 12, 12)
    assert fuse(model, lambda: pool(model(x))) == 0
    assert "_call_impl" not in vars(model)
    assert "_conv_forward" not in vars(model[0])


class Pictures(flame.Task):
    def model(self):
        return nn.Sequential(block(1, 6, 5), nn.Flatten(), nn.Linear(96, 3))

    def train(self):
        return torch.randn(40, 1, 12, 12), torch.arange(40) % 3

    def test(self):
        return torch.rand(9, 1, 12, 12), torch.arange(9) % 3


class OwnLoop(flame.Algorithm):
    def fit(self, client):
        for x, y in client.batches():
            client.step(client.loss(client.model(x), y))


@pytest.mark.slow
def test_each_job_of_an_own_loop_is_fused(tmp_path, monkeypatch):
    passes, backward = [], conv_pool.ConvPoolKernel.backward

    def counted(*given):
        passes.append(1)
        return backward(*given)

    monkeypatch.setattr(conv_pool.ConvPoolKernel, "backward", counted)
    flame.run(condition(10, method=OwnLoop(steps=2)), runs=tmp_path)
    assert len(passes) >= 10 * 2 * 2


def condition(rounds=3, **more):
    usual = {"task": Pictures(), "method": OwnLoop(), "kernels": "fused", "clients": 2}
    return flame.Condition(stop={"rounds": rounds}, **usual | more)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "cause"),
    [(lambda _, *arrays: arrays[-1].fill(9), "aren't torch's"), (None, "TypeError")],
)
def test_a_kernel_that_fails_is_named_and_not_used(
    compiling_anew, monkeypatch, tmp_path, fault, cause
):
    monkeypatch.setattr(ConvPoolLoops, "backward", fault)
    with pytest.warns(Warning, match=f"slower convolutions.*{cause}"):
        run = flame.run(condition(1), runs=tmp_path)
    assert FUSED_POOLING not in run.frame("run_meta")["kernels"][0]


@pytest.mark.slow
@pytest.mark.parametrize("optimizer", ["SGD", {"type": "SGD", "momentum": 0.9}, "Adam"], ids=str)
def test_replayed_passes_have_the_bits_of_the_usual_ones(tmp_path, monkeypatch, optimizer):
    replays, run = [], RecordedPass.run
    monkeypatch.setattr(RecordedPass, "run", lambda *given: replays.append(1) or run(*given))
    method = flame.FedAvg(steps=20, lr=0.01, optimizer=optimizer)
    replayed, usual, plain = (
        flame.run(condition(method=method, **more), runs=tmp_path)
        for more in ({}, {"replay_steps": False}, {"kernels": "plain"})
    )
    assert len(replays) >= 100
    assert "by numba 0." in replayed.frame("run_meta")["kernels"][0]
    assert replayed.frame("agg_round")["model"].equals(usual.frame("agg_round")["model"])
    assert_close(replayed.model().state_dict(), plain.model().state_dict(), atol=2e-4, rtol=0)


WITHOUT_POOLING = """
import sys, torch
from flame.tasks.kernels.conv_pool_fusion import fuse
model = torch.nn.Sequential(torch.nn.Conv2d(1, 6, 5), torch.nn.ReLU())
assert not fuse(model, lambda: model(torch.ones(1, 1, 9, 9)))
assert "numba" not in sys.modules
"""


@pytest.mark.slow
def test_a_model_that_gains_nothing_doesnt_import_numba():
    assert not subprocess.call([sys.executable, "-c", WITHOUT_POOLING], timeout=COMMAND_S)


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.warns("times on ")
def test_costs_stay_and_a_real_and_a_continued_run_have_equal_bits(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    pair = flame.pair(condition(hardware="phones"), wait=False, workers=1)
    assert pair.verdict == "EQUAL", pair.explain()
    assert FUSED_POOLING in pair.sim.frame("run_meta")["kernels"][0]
    plain = flame.run(condition(hardware="phones", kernels="plain"))
    assert plain.curve()["time", "energy"].equals(pair.sim.curve()["time", "energy"])
    assert_close(plain.model().state_dict(), pair.sim.model().state_dict())
    for rounds in (1, 3):
        continued = flame.run(condition(rounds, hardware="phones"), runs="other", resume=True)
    models = [run.frame("agg_round")["model"].to_list() for run in (pair.sim, continued, plain)]
    assert models[0] == models[1] != models[2]
