"""oneDNN takes a model's large products during a job, and nothing else can tell."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from threading import Event

import pytest
import torch
from torch import nn
from torch.func import grad, jvp, vmap
from torch.nn.functional import linear

import flame
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.replay.recorded_results import RecordedResults
from flame.store.rundir import RunDir
from flame.tasks.kernels import large_products as products
from flame.tasks.kernels.large_products import gaining_shapes, large_products
from flame.tasks.task import LARGE_PRODUCTS, PLAIN
from tests.waiting import EVENT_S

SHAPES = frozenset({(256, 192), (192, 256)})


@pytest.fixture(autouse=True)
def taken(monkeypatch):
    """The shapes of the rows that oneDNN has got. Any processor counts as one that gains."""
    if not products._works():
        pytest.skip("this torch can't replace its products by oneDNN's")
    shapes, kind = [], type(products.PACKED_FLOAT32)
    multiply = kind.multiply_rows

    def noting(self, x, *others):
        shapes.append(tuple(x.shape))
        return multiply(self, x, *others)

    monkeypatch.setattr(products, "_suits_processor", lambda: True)
    monkeypatch.setattr(products, "LARGE", 1 << 22)  # so that the tests are quick
    monkeypatch.setattr(kind, "multiply_rows", noting)
    torch.manual_seed(0)
    return shapes


def whole(*shape):
    """Sums of small whole numbers are exact in any order."""
    return torch.randint(-3, 4, shape).float()


def layouts(rows, columns):
    yield whole(rows, columns)
    yield whole(columns, rows).T
    yield whole(rows + 1, columns + 3)[1:, 3:]
    yield whole(2 * rows, 3 * columns)[::2, ::3]
    yield whole(1, columns).expand(rows, -1)
    yield whole(rows, columns)._neg_view()


def is_replaced():
    return any(
        ".py" in torch._C._dispatch_dump(f"aten::{name}").partition("\nCPU:")[2].split("\n")[0]
        for name in products.REPLACED
    )


@pytest.mark.parametrize("sizes", [(128, 256, 192), (131, 192, 256), (256, 133, 192)])
def test_any_strides_give_the_product(sizes, taken):
    rows, terms, columns = sizes
    for a in layouts(rows, terms):
        for b in layouts(terms, columns):
            bias, out = whole(2 * columns)[::2], torch.full((columns, rows), torch.nan).T
            with large_products(SHAPES):
                plain, biased = a @ b, torch.addmm(bias, a, b, out=out)
            assert torch.equal(plain, a @ b)
            assert plain.is_contiguous()
            assert plain._base is None
            assert biased is out
            assert torch.equal(out, a @ b + bias)
    assert len(taken) == 2 * 6 * 6


@pytest.mark.parametrize(
    "compute",
    [
        lambda a, b: torch.addmm(b[0], a, b, beta=2, alpha=-0.5),
        lambda a, b: torch.addmm(b[0] * torch.nan, a, b, beta=0),
        lambda a, b: torch.addmm(a[:, :192], a, b),
        lambda a, b: torch.addmm(a[:, :1], a, b),
        lambda a, b: torch.addmm(a[0, 0], a, b),
        lambda a, b: torch.mm(a, b, out=torch.empty(0)),
        lambda a, b: a[:0] @ b,
        lambda a, b: a[:, :0] @ b[:0],
        lambda a, b: a[:, 1:] @ b[1:],
        lambda a, b: a.double() @ b.double(),
        lambda a, b: a.bfloat16() @ b.bfloat16(),
        lambda a, b: a.to_sparse() @ b,
    ],
)
def test_torch_computes_the_others(compute, taken):
    a, b = torch.randn(131, 256), torch.randn(256, 192)
    with large_products(SHAPES):
        found = compute(a, b)
    assert torch.equal(found, compute(a, b))
    assert not taken


def test_errors_are_torchs():
    with large_products(SHAPES):
        with pytest.raises(RuntimeError, match="cannot be multiplied"):
            torch.mm(whole(200, 255), whole(256, 192))
        with pytest.raises(RuntimeError, match="must be a matrix"):
            torch.mm(whole(256), whole(256, 192))
        with pytest.raises(RuntimeError, match="same dtype"):
            torch.mm(whole(200, 256), whole(256, 192).double())


@pytest.mark.parametrize("sizes", [(131, 256, 192), (256, 133, 192)])
def test_values_that_are_not_finite_reach_only_their_rows_and_columns(sizes, taken):
    a, b = whole(*sizes[:2]), whole(*sizes[1:])
    a[-1, -1], a[3, 5], b[7, 9], b[-1, 0] = torch.inf, torch.nan, -torch.inf, torch.inf
    with large_products(SHAPES):
        found = a @ b
    torch.testing.assert_close(found, a @ b, rtol=0, atol=0, equal_nan=True)
    assert taken


def second_derivative(x, weight):
    weight = weight.clone().requires_grad_()
    (first,) = torch.autograd.grad(
        linear(x, weight).relu_().square().sum(), weight, create_graph=True
    )
    return torch.autograd.grad(first.square().sum(), weight)[0]


@pytest.mark.slow
@pytest.mark.parametrize("threads", [1, 2])
@pytest.mark.parametrize(
    "compute",
    [
        second_derivative,
        lambda x, weight: grad(lambda w: linear(x, w, w[:, 0]).sin().sum())(weight),
        lambda x, weight: jvp(linear, (x, weight), (x.cos(), weight.cos()))[1],
        vmap(linear, (0, None)),
        torch.inference_mode()(linear),
    ],
)
def test_derivatives_and_transforms_have_all_digits_of_float32(compute, threads, taken, request):
    request.addfinalizer(partial(torch.set_num_threads, torch.get_num_threads()))
    torch.set_num_threads(threads)
    x, weight = torch.randn(7, 19, 256), torch.randn(192, 256) / 16
    with large_products(SHAPES):
        found, again = compute(x, weight), compute(x, weight)
    exact = compute(x.double(), weight.double())
    assert (found - exact).norm() < 2e-6 * exact.norm()
    assert torch.equal(found, again)
    assert taken


def test_ragged_batches_need_four_routines_for_each_doubling(taken):
    weight = whole(256, 192)
    with large_products(SHAPES):
        for rows in range(129, 513, 7):
            torch.ones(rows, 256) @ weight
    assert len({*taken}) == 8


def test_nothing_is_left_after_a_job_that_fails(taken):
    with suppress(KeyError), large_products(SHAPES):
        with large_products(frozenset()):
            whole(128, 256) @ whole(256, 192)
        assert is_replaced()
        raise KeyError
    whole(128, 256) @ whole(256, 192)
    assert not is_replaced()
    assert not taken


@pytest.mark.slow
def test_another_thread_keeps_torchs_bits_while_jobs_begin_and_end(taken):
    a, b, done = torch.randn(128, 256), torch.randn(256, 192), Event()

    def multiply():
        expected = a @ b
        while not done.is_set():
            assert torch.equal(a @ b, expected)

    def work():
        for _ in range(100):
            with large_products(SHAPES):
                a @ b

    with ThreadPoolExecutor(3) as threads:
        other, *jobs = map(threads.submit, (multiply, work, work))
        try:
            for job in jobs:
                job.result(EVENT_S)
        finally:
            done.set()
        other.result(EVENT_S)
    assert len(taken) == 200
    assert not is_replaced()


@pytest.mark.parametrize(
    ("layers", "batch", "shapes"),
    [
        ([nn.Linear(256, 192)], 1024, SHAPES),
        ([nn.Linear(784, 200)], 128, set()),
        ([nn.Linear(256, 192).double()], 1024, set()),
        ([nn.LayerNorm(256), nn.Linear(256, 192), nn.Linear(192, 3)], 64, SHAPES),
        ([nn.Embedding(9999, 64), nn.LSTM(64, 256)], 1024, set()),
    ],
)
def test_only_models_with_large_products_take_the_detour(layers, batch, shapes):
    assert gaining_shapes(nn.Sequential(*layers), batch) == shapes


class Wide(flame.Task):
    def model(self):
        return nn.Sequential(nn.Linear(1024, 256), nn.ReLU(), nn.Linear(256, 3))

    def train(self):
        return torch.randn(300, 1024), torch.arange(300) % 3

    def test(self):
        return torch.rand(40, 1024), torch.arange(40) % 3


def condition(rounds=2, **more):
    settings = {"clients": 2, "method": {"batch_size": 130}, "stop": {"rounds": rounds}} | more
    return flame.Condition(baseline="fedavg", task=Wide(), **settings)


def models(run):
    return run.frame("agg_round")["model"].to_list()


@pytest.mark.slow
def test_plain_keeps_torchs_products(tmp_path, taken):
    assert open_learner(condition(kernels="plain")).facts.kernels == PLAIN
    flame.run(condition(kernels="plain"), runs=tmp_path)
    assert not taken


@pytest.mark.slow
def test_a_run_repeats_resumes_and_leaves_nothing(tmp_path, taken):
    straight = flame.run(condition(6), runs=tmp_path / "straight")
    assert straight.frame("run_meta")["kernels"][0].endswith(LARGE_PRODUCTS)
    assert {(160, 1024), (256, 160)} <= {*taken}
    assert not is_replaced()
    flame.run(condition(2), runs=tmp_path)
    assert models(flame.run(condition(6), runs=tmp_path, resume=True)) == models(straight)
    unrecorded = flame.run(condition(6, replay_steps=False), runs=tmp_path / "unrecorded")
    assert models(unrecorded) == models(straight)


@pytest.mark.slow
def test_a_replay_knows_a_processor_without_them_as_other_rounding(tmp_path, monkeypatch):
    run = RunDir(flame.run(condition(), runs=tmp_path).path)
    assert RecordedResults(run, condition()).other_rounding is None
    monkeypatch.setattr(products, "_suits_processor", lambda: False)
    assert LARGE_PRODUCTS in RecordedResults(run, condition()).other_rounding
