"""Products in 16-bit integers against float64."""

from random import Random

import pytest
import torch
from torch.nn.functional import linear

from flame.tasks.kernels import int16_product
from flame.tasks.kernels.int16_product import INT16

pytestmark = pytest.mark.slow  # numba takes a moment to start


@pytest.fixture(autouse=True)
def seeded():
    torch.manual_seed(0)


def product(x, weight, bias=None):
    return INT16.multiply(x, INT16.prepare(weight), bias)


def test_any_shape_and_scale_is_within_the_error_of_rounding():
    random = Random(1)
    for _ in range(400):
        rows, width, outputs = (random.choice([0, 1, *random.sample(range(140), 6)]) for _ in "xyz")
        x = torch.randn(width, rows).T * 10.0 ** torch.randint(-25, 26, (rows, 1))
        weight = torch.randn(outputs, width) ** 3 * 10.0 ** torch.randint(-3, 4, (outputs, 1))
        bias = torch.randn(2 * outputs)[::2] * random.choice([0, 1])
        got, exact = product(x, weight, bias), linear(x.double(), weight.double(), bias.double())
        norms = torch.outer(x.double().norm(dim=1), weight.double().norm(dim=1))
        assert got.shape == exact.shape
        assert ((got - exact).abs() <= 1e-4 * norms + 1e-6 * bias.abs()).all()


@pytest.mark.parametrize(
    "width", [1, 2, 3, 768, *range(int16_product.WIDEST - 20, int16_product.WIDEST + 2, 7)]
)
def test_the_largest_sums_do_not_overflow(width):
    x = torch.tensor([[1.0], [-1.0]]).expand(2, width)
    torch.testing.assert_close(product(x, x), x @ x.T, atol=0, rtol=width**0.5 / 40_000)


def test_the_tail_of_a_softmax_over_a_vocabulary_is_not_lost():
    gradient, embeddings = torch.randn(3, 50_000).mul(2).softmax(1), torch.randn(16, 50_000) + 5
    gradient[:, 0] -= 1
    exact = linear(gradient.double(), embeddings.double())
    assert (product(gradient, embeddings) - exact).norm() < 1e-3 * exact.norm()


def test_the_largest_and_smallest_floats_stay_finite():
    x = torch.tensor([[3e38], [1e-44], [0.0]]).expand(3, 9)
    weight = torch.full((2, 9), 1e-3)
    torch.testing.assert_close(product(x, weight), x @ weight.T, atol=1e-40, rtol=1e-4)


@pytest.mark.parametrize("value", [torch.nan, torch.inf, -torch.inf])
def test_a_value_that_is_not_finite_spoils_the_same_results_as_in_torch(value):
    x, weight = torch.randn(7, 19), torch.randn(21, 19)
    x[2, 18] = weight[20, 0] = value
    assert torch.equal(product(x, weight).isfinite(), linear(x, weight).isfinite())


def test_neither_other_rows_nor_threads_change_a_bit(monkeypatch):
    x, weight = torch.randn(23, 40), torch.randn(70, 40)
    alone = torch.stack([product(row, weight) for row in x])
    monkeypatch.setattr(int16_product, "THREAD_WORK", 1)
    for threads in (1, 2, 7):
        monkeypatch.setattr(torch, "get_num_threads", lambda threads=threads: threads)
        assert torch.equal(product(x, weight), alone)


def test_an_input_of_another_width_is_refused():
    with pytest.raises(RuntimeError, match=r"8 inputs got the shape \(3, 7\)"):
        product(torch.ones(3, 7), torch.ones(4, 8))
