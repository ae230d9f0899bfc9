"""Torch optimizers in local training.

They take the same steps as in plain torch, with a new state for each assignment or a kept one.
"""

from typing import Any

import numpy as np
import pytest
import torch

from flame.core.computations import Work, Worked
from flame.methods import DiLoCo, LocalSgd, Optimizer
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import vector
from tests.methods.parabolas import condition, federation, model
from tests.refusals import assert_refused

MOMENTUM = {"type": "SGD", "momentum": 0.9}
ALL = {"batch_size": 64}
"""One batch for a client of the toy."""


def work(learner: Learner, node: str, kept: Any = None) -> Worked:
    answer = learner.run(Work(node, 1, 0, 7, dict(learner.facts.init), kept or {}))
    assert isinstance(answer, Worked)
    return answer


def by_torch(learner: Learner, node: str, optimizer: Any, steps: int) -> Any:
    """Return theta, shape (p,), after full-batch steps of a torch optimizer on the toy task."""
    data = learner.task.objective(learner.task.rows(node))
    x, y = torch.from_numpy(data.x), torch.from_numpy(data.y)
    layer = torch.nn.Linear(20, 3, dtype=torch.float64)
    torch.nn.init.zeros_(layer.weight)
    torch.nn.init.zeros_(layer.bias)
    stepper = optimizer(layer.parameters())
    for _ in range(steps):
        stepper.zero_grad()
        torch.nn.functional.cross_entropy(layer(x), y).backward()
        stepper.step()
    return torch.cat([layer.weight.ravel(), layer.bias]).detach().numpy()


@pytest.mark.parametrize(
    ("optimizer", "made"),
    [
        (MOMENTUM | {"weight_decay": 0.1}, lambda of: torch.optim.SGD(of, 0.1, 0.9, 0, 0.1)),
        ("Adam", lambda of: torch.optim.Adam(of, 0.1)),
        ("Adafactor", lambda of: torch.optim.Adafactor(of, 0.1)),  # looks at shapes
    ],
)
def test_a_client_steps_as_torch_does(optimizer: Any, made: Any) -> None:
    method = {"type": "local_sgd", "steps": 5, "optimizer": optimizer} | ALL
    learner = open_learner(condition(method, task="toy"))
    delta = vector(work(learner, "t0").sent["delta"])
    np.testing.assert_allclose(-delta, by_torch(learner, "t0", made, 5), rtol=0, atol=1e-12)


def test_diloco_of_one_client_is_adamw() -> None:
    """Three commits of four steps equal twelve steps in a row.

    Local SGD would start again each time.
    """
    inner = {"lr": 0.01, "steps": 4, "optimizer": {"type": "AdamW", "weight_decay": 0.1}} | ALL
    alone = {
        "task": "toy", "clients": 1, "buffer_size": 1, "concurrency": 1,
        "server_opt": {"type": "nesterov", "lr": 1.0, "beta": 0.0},
    }  # fmt: skip
    of = condition({"type": "diloco"} | inner, 3, **alone)
    plain = by_torch(
        open_learner(of), "t0", lambda it: torch.optim.AdamW(it, 0.01, weight_decay=0.1), 12
    )
    np.testing.assert_allclose(model(of), plain, rtol=0, atol=1e-12)
    afresh = model(condition({"type": "local_sgd"} | inner, 3, **alone))
    assert np.abs(afresh - plain).max() > 1e-3


@pytest.mark.parametrize(
    "method",
    ["local_sgd", "fedprox", "scaffold", "fednova", "feddyn", "qfedavg", "ditto", "diloco"],
)
def test_no_state_passes_from_client_to_client(method: str) -> None:
    """The answers are the same in the order A B C, in the order C B A, and alone."""
    of = condition({"type": method, "steps": 3, "optimizer": MOMENTUM}, task="toy", clients=3)
    learner = open_learner(of)
    answers = [work(learner, node) for node in of.nodes]
    assert [work(learner, node) for node in reversed(of.nodes)] == answers[::-1]
    assert work(open_learner(of), "t2") == answers[2]


# ---- how far gradients carry a client


@pytest.mark.parametrize(
    ("options", "mu", "reaches"),
    [
        ({}, 0.0, {1: 1.0, 2: 2.0, 5: 5.0}),
        ({"momentum": 0.9}, 0.0, {1: 1.0, 2: 2.9, 5: 13.1441}),
        ({}, 1.0, {1: 1.0, 2: 1.9, 3: 2.71}),  # a <- (1 - lr mu) a + 1
        ({"weight_decay": 1.0}, 0.0, {2: 1.9, 3: 2.71}),
    ],
)
def test_the_reach_is_the_sum_of_the_weights_of_gradients(
    options: Any, mu: float, reaches: dict[int, float]
) -> None:
    optimizer = Optimizer(type="SGD", **options)
    found = {steps: optimizer.reach(steps, 0.1, mu) for steps in reaches}
    assert found == pytest.approx(reaches, rel=0, abs=1e-12)


@pytest.mark.parametrize("nesterov", [False, True])
def test_the_reach_is_the_distance_for_a_gradient_of_one(nesterov: bool) -> None:
    leaf = torch.zeros(1, dtype=torch.float64)
    leaf.grad = torch.ones(1, dtype=torch.float64)
    stepper = torch.optim.SGD([leaf], 0.1, 0.9, nesterov=nesterov)
    for _ in range(7):
        stepper.step()
    reach = Optimizer(type="SGD", momentum=0.9, nesterov=nesterov).reach(7, 0.1)
    assert -leaf.item() / 0.1 == pytest.approx(reach, rel=0, abs=1e-12)


def test_scaffold_divides_by_the_reach() -> None:
    """Two steps on A: y = 0.1 + 0.18, so c = -0.28 / (2.9 x 0.1)."""
    of = condition({"type": "scaffold", "epochs": 2, "optimizer": MOMENTUM}, 1)
    kept = vector(work(open_learner(of), "t0").kept["c"])
    assert kept == pytest.approx([-0.28 / 0.29], rel=0, abs=1e-12)


def test_fednova_with_equal_steps_is_fedavg_with_momentum_too() -> None:
    settings = {"epochs": 3, "optimizer": MOMENTUM}
    names = ("fednova", "local_sgd")
    nova, average = (model(condition({"type": name} | settings, 5)) for name in names)
    assert nova == pytest.approx(average, rel=0, abs=1e-12)


def test_options_without_a_name_change_the_default_optimizer() -> None:
    assert LocalSgd(optimizer={"momentum": 0.5}).optimizer == Optimizer(type="SGD", momentum=0.5)
    adamw = Optimizer(type="AdamW", weight_decay=0.1, eps=0.5)
    assert DiLoCo(optimizer={"eps": 0.5}).optimizer == adamw


# ---- what can't work


@pytest.mark.parametrize(
    ("method", "names"),
    [
        ({"optimizer": "AdamV"}, ["`AdamV`", "did you mean `Adam"]),
        ({"optimizer": "LBFGS"}, ["`LBFGS`"]),
        (
            {"optimizer": {"type": "SGD", "momentun": 0.9}},
            ["`momentun`", "did you mean `momentum`"],
        ),
        ({"optimizer": {"type": "SGD", "lr": 0.9}}, ["`method.lr`"]),
        ({"optimizer": {"type": "SGD", "momentum": -1}}, ["Invalid momentum"]),
        ({"optimizer": "Muon"}, ["2D"]),
        ({"type": "scaffold", "optimizer": "Adam"}, ["`optimizer: Adam`", "`SGD`"]),
        ({"type": "fednova", "optimizer": MOMENTUM | {"dampening": 0.1}}, ["`dampening`"]),
    ],
)
def test_an_unsuitable_optimizer_is_refused(method: Any, names: list[str]) -> None:
    of = condition({"type": "local_sgd"} | method, task="toy")
    assert_refused(lambda: federation(of), *names)
