"""`up: seeds`: clients send scalars, and the server rebuilds their uploads bit for bit."""

from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from flame.core.rng import derive
from flame.core.tensor import Tensor
from flame.methods import Answer, ForwardGradient, Given
from flame.methods.forward_gradient.perturb import (
    BestOf,
    Guided,
    MeanOf,
    PerturbRule,
    Single,
    Split,
)
from flame.methods.method import Key
from flame.methods.uploads import Uploads
from flame.vectors import Layout, Vector, norm, tensor

RULES: list[Any] = [
    Single(),
    Single(distribution="sphere"),
    MeanOf(probes=1),
    MeanOf(probes=10),
    MeanOf(probes=3, distribution="rademacher"),
    BestOf(probes=10),
    BestOf(probes=10, coin=True),
    BestOf(probes=7, distribution="rademacher"),
    BestOf(probes=7, distribution="gaussian16"),
    Guided(distribution="gaussian16"),
    Guided(),
    Guided(candidates=3),
    Split(shares=2),
    Split(shares=3, of=MeanOf(probes=3)),
    Split(shares=2, of=BestOf(probes=4)),
    Split(shares=2, of=Guided(candidates=3)),
]


class Bowl:
    """Two samples with the losses w_i (theta . theta) / 2, and exact slopes."""

    def losses(self, theta: Vector) -> Vector:
        return (
            np.array([1.0, 1.5]) * float(np.add.reduce(theta.astype(np.float64) ** 2)) / 2
        ).astype(theta.dtype)

    def jvp(self, theta: Vector, probes: np.ndarray) -> tuple[Vector, Vector]:
        along = np.add.reduce(probes * theta.astype(np.float64), axis=1)
        return self.losses(theta), (along[:, None] * np.array([1.0, 1.5])).astype(theta.dtype)


def layout(dtype: str = "float32") -> Layout:
    return Layout(("a", "b", "c"), ((3, 5), (5,), (2,)), dtype)


def answer(rule: PerturbRule, seed: int, dtype: str, up: str, towards: bool = True) -> Answer:
    """Return the answer of a client.

    towards: whether it was sent a direction.
    """
    facts = SimpleNamespace(layout=layout(dtype))
    draw = np.random.default_rng(derive(seed, "theta"))
    task = SimpleNamespace(
        facts=facts, rows=lambda client: np.arange(8), objective=lambda rows: Bowl()
    )
    theta, u = (draw.standard_normal(22).astype(dtype) for _ in range(2))
    method = ForwardGradient(perturb=rule, up=up)  # type: ignore[arg-type]
    return method.work(task, Given("t0", 1, 0, seed, theta, {"u": u} if towards else {}, {}))  # type: ignore[arg-type]


@pytest.mark.slow
@pytest.mark.parametrize("dtype", ["float32", "float64"])
@pytest.mark.parametrize("rule", RULES, ids=str)
@settings(max_examples=20)
@given(seed=st.integers(0, 2**64 - 1), towards=st.booleans())
def test_the_server_rebuilds_the_same_bits(rule: Any, dtype: str, seed: int, towards: bool) -> None:
    method = ForwardGradient(perturb=rule, up="seeds")
    seed, other = (method.seed(Key(seed, "t0", 1, 0, draw, 7)) for draw in (0, 1))
    dense, seeds = (answer(rule, seed, dtype, up, towards) for up in ("dense", "seeds"))
    uploads = Uploads(method, layout(dtype), "f32")
    sent = uploads.pack(seeds.sent)
    assert uploads.fault(sent, seed) is None
    assert (
        method.delta(uploads.unpack(sent), seed, layout(dtype), np.zeros(0)).tobytes()
        == dense.sent["delta"].tobytes()
    )
    assert (
        method.delta(uploads.unpack(sent), other, layout(dtype), np.zeros(0)).tobytes()
        != dense.sent["delta"].tobytes()
    )
    assert (seeds.norm, seeds.losses.tolist()) == (norm(dense.sent["delta"]), dense.losses.tolist())


@pytest.mark.parametrize(
    ("rule", "count"), [(Single(), 4), (MeanOf(probes=10), 40), (BestOf(), 5), (Guided(), 4 + 3)]
)
def test_an_upload_is_a_few_bytes(rule: Any, count: int) -> None:
    """Four for each scalar and one for each number of a choice.

    The seed follows from the assignment.
    """
    uploads = Uploads(ForwardGradient(perturb=rule, up="seeds"), layout(), "f32")
    sent = uploads.pack(answer(rule, 5, "float32", "seeds").sent)
    assert sum(each.nbytes for each in sent.values()) == uploads.max_bytes() == count


def test_the_choice_of_best_of_is_the_steepest_probe() -> None:
    theta = np.random.default_rng(derive(9, "theta")).standard_normal(22)
    slopes = BestOf(probes=10).draw(9, layout(), None) @ theta
    assert answer(BestOf(probes=10), 9, "float64", "seeds").sent["choice"].tolist() == [
        np.argmax(np.abs(slopes))
    ]


def test_the_seed_belongs_to_one_assignment() -> None:
    """The number of the assignment matters only for perturbations that take turns."""
    keys = [
        Key(run, client, *rest, 9)
        for run in (1, 2)
        for client in ("t0", "t1")
        for rest in np.ndindex(2, 2, 2)
    ]
    assert len({ForwardGradient().seed(key) for key in keys}) == 32
    assert ForwardGradient().seed(Key(1, "t7", 2, 3, 4, 9)) == derive(1, "perturb", "t7", 2, 3, 4)
    split = Split(shares=4)
    assert ForwardGradient(perturb=split).seed(Key(1, "t7", 2, 3, 4, 9)) == split.assign_seed(
        derive(1, "perturb", "t7", 2, 3, 4), 9
    )


def fault(rule: Any, seed: int = 6, **sent: Tensor) -> str | None:
    return Uploads(ForwardGradient(perturb=rule, up="seeds"), layout(), "f32").fault(sent, seed)


def scalars(*values: float) -> Tensor:
    return tensor(np.array(values, np.float32))


def choice(*values: int) -> Tensor:
    return tensor(np.array(values, np.uint8))


@pytest.mark.parametrize(
    ("rule", "sent", "names"),
    [
        (Single(), {}, "scalars"),
        (Single(), {"scalars": scalars(1.0), "more": scalars(1.0)}, "more"),
        (Single(), {"scalars": scalars(1.0), "choice": choice(0)}, "choice"),
        (Single(), {"scalars": tensor(np.ones(1))}, "float64"),
        (Single(), {"scalars": tensor(np.ones((1, 1), np.float32))}, "scalars"),
        (Single(), {"scalars": scalars(1.0, 2.0)}, "scalars"),
        (MeanOf(probes=3), {"scalars": scalars(1.0)}, "1 scalars"),
        (BestOf(probes=3), {"scalars": scalars(1.0)}, "choice"),
        (BestOf(probes=3), {"scalars": scalars(1.0), "choice": choice()}, "choice []"),
        (BestOf(probes=3), {"scalars": scalars(1.0), "choice": choice(3)}, "choice [3]"),
        (
            BestOf(probes=3),
            {"scalars": scalars(1.0), "choice": tensor(np.array([1], np.int32))},
            "int32",
        ),
        (Guided(candidates=3), {"scalars": scalars(1.0), "choice": choice(0, 2)}, "choice [0, 2]"),
        (
            Guided(candidates=3),
            {"scalars": scalars(1.0), "choice": choice(0, 2, 3)},
            "choice [0, 2, 3]",
        ),
    ],
)
def test_an_invalid_upload_is_a_fault(rule: Any, sent: dict[str, Tensor], names: str) -> None:
    assert names in str(fault(rule, **sent))


def test_an_upload_must_fit_the_share_of_its_own_assignment() -> None:
    """The first of two shares (even seeds) has two tensors, the other has one."""
    fits = {
        (count, seed): fault(
            Split(shares=2, of=Guided()), seed, scalars=scalars(1.0), choice=choice(*range(count))
        )
        is None
        for count in (1, 2)
        for seed in (6, 7)
    }
    assert fits == {(1, 6): False, (1, 7): True, (2, 6): True, (2, 7): False}
