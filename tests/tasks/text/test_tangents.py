"""Forward-mode derivatives through frozen layers: the same losses and slopes for less work."""

from collections import Counter
from typing import Any

import numpy as np
import pytest

pytestmark = pytest.mark.text
torch = pytest.importorskip("torch")

from torch.utils._python_dispatch import TorchDispatchMode  # noqa: E402

from flame.tasks.pytorch.objective import Batch  # noqa: E402
from flame.tasks.text.differentiation_modes import FrozenLayerNorm, FrozenLinear, forward_mode  # noqa: E402
from tests.tasks.text.learners import first_bin, off_start  # noqa: E402

PARTS = [
    "head",
    *({"type": kind, "last_layers": 2} for kind in ("bitfit", "lora", "adapter", "all")),
]


class Counting(TorchDispatchMode):
    """Counts the calls of kernels."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: Counter[str] = Counter()

    def __torch_dispatch__(self, func, types, args=(), kwargs=None):
        self.calls[func.__name__.partition(".")[0]] += 1
        return func(*args, **(kwargs or {}))


@pytest.fixture
def made(tiny_learner):
    def make(trainable: Any, kind: str = "bert") -> tuple[Batch, np.ndarray]:
        learner = tiny_learner(kind, trainable=trainable)
        return first_bin(learner), off_start(learner)

    return make


def by_library(
    batch: Batch, theta: np.ndarray, probes: np.ndarray, monkeypatch
) -> tuple[np.ndarray, np.ndarray]:
    """Return losses and slopes by the library's own formulas."""
    with monkeypatch.context() as patch:
        patch.setattr(batch.model, "variant", None)
        return batch.jvp(theta, probes)


@pytest.mark.slow
@pytest.mark.parametrize("trainable", PARTS)
@pytest.mark.parametrize("kind", ["bert", "distilbert"])
def test_losses_have_the_same_bits_and_slopes_agree(made, trainable, kind, monkeypatch):
    batch, theta = made(trainable, kind)
    probes = np.random.default_rng(3).standard_normal((3, theta.size))
    for some in (probes[:1], probes):
        expected, got = by_library(batch, theta, some, monkeypatch), batch.jvp(theta, some)
        assert np.array_equal(got[0], expected[0])
        assert got[1] == pytest.approx(
            expected[1], rel=1e-3, abs=1e-5 * float(np.abs(expected[1]).max())
        )
        assert np.array_equal(batch.losses(theta), got[0])


@pytest.mark.slow
def test_products_with_zero_tangents_are_skipped(made, monkeypatch):
    batch, theta = made({"type": "bitfit", "last_layers": 2})
    probe = np.random.default_rng(3).standard_normal((1, theta.size))
    with Counting() as plain:
        by_library(batch, theta, probe, monkeypatch)
    with Counting() as short:
        batch.jvp(theta, probe)
    products = [sum(each.calls[name] for name in ("mm", "addmm")) for each in (plain, short)]
    assert products[1] < 0.75 * products[0]


def test_a_gradient_is_assembled_once(made):
    batch, theta = made({"type": "all", "last_layers": 2})
    with Counting() as counted:
        batch.gradient(theta)
    assert counted.calls["slice_backward"] == 0
    assert counted.calls["mm"] > 0


def test_trainable_layers_keep_the_modules_of_the_library():
    model = torch.nn.Sequential(
        torch.nn.Linear(3, 3), torch.nn.LayerNorm(3), torch.nn.Linear(3, 2, bias=False)
    )
    copied = forward_mode(model, frozenset({"0.weight", "1.bias"}))
    assert [type(each) for each in copied] == [torch.nn.Linear, FrozenLayerNorm, FrozenLinear]
    assert [name for name, _ in copied.named_parameters()] == [
        name for name, _ in model.named_parameters()
    ]
    assert all(
        mine is own for mine, own in zip(copied.parameters(), model.parameters(), strict=True)
    )
    x = torch.randn(4, 3)
    assert torch.equal(copied(x), model(x))


def test_the_tangent_of_a_layer_norm_equals_that_of_the_library():
    torch.manual_seed(2)
    plain = torch.nn.LayerNorm(16, dtype=torch.float64).requires_grad_(False)
    plain.weight.copy_(torch.randn(16))
    frozen = FrozenLayerNorm(plain)
    x, v = torch.randn(2, 5, 16, dtype=torch.float64), torch.randn(2, 5, 16, dtype=torch.float64)
    with torch.no_grad():
        expected, got = torch.func.jvp(plain, (x,), (v,)), torch.func.jvp(frozen, (x,), (v,))
    assert torch.equal(got[0], expected[0])
    assert torch.allclose(got[1], expected[1], rtol=1e-12, atol=1e-12)


def test_the_network_has_one_copy_of_the_weights(made):
    model = made({"type": "bitfit", "last_layers": 1})[0].model
    held = {id(parameter) for parameter in model.module.parameters()}
    assert {id(parameter) for parameter in model.variant("forward").parameters()} == held
