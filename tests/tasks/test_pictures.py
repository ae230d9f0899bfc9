"""Images in a `flame.Task`: bytes, augmentation, batch norm statistics and owners of samples."""

import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from torch import nn

import flame
from flame.config import Condition
from flame.core.computations import Work, Worked
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import array, vector
from tests.methods.parabolas import federation

EXAMPLE = "examples/async_cifar10/pictures.py"
X = np.random.default_rng(0).integers(0, 256, (12, 2, 6, 6), dtype=np.uint8)
OWNERS = [*"aaaaaaaaabbb"]


class Normed(flame.Task):
    """Twelve images of two clients. noisy: each pass adds other noise."""

    as_floats: bool = False
    noisy: bool = False

    def model(self):
        return nn.Sequential(nn.BatchNorm2d(2), nn.Flatten(), nn.Linear(72, 3))

    def train(self):
        x = X.astype("float32") / 255 if self.as_floats else X
        return x, np.arange(12) % 3, {"owner": OWNERS}

    def test(self):
        return self.train()

    def augment(self, x):
        return x + torch.randint(0, 9, x.shape, dtype=x.dtype) if self.noisy else x


def condition(**changes: Any) -> Condition:
    plain: dict[str, Any] = {
        "task": f"{__name__}:Normed",
        "partition": {"type": "column", "by": "owner"},
        "method": {"type": "local_sgd", "batch_size": 12},
        "clients": 2,
        "buffer_size": 2,
        "concurrency": 2,
        "stop": {"rounds": 1},
    }
    return Condition.model_validate(plain | changes)


def delta(learner: Learner, seed: int = 0, node: str = "t0") -> Any:
    """Return the update of a client."""
    worked = learner.run(Work(node, 0, 0, seed, dict(learner.facts.init)))
    assert isinstance(worked, Worked)
    return array(worked.sent["delta"])


@pytest.mark.slow
@pytest.mark.parametrize("server_opt", ["sgd", "adam"])
def test_statistics_are_averaged_by_samples_and_the_counter_stays_an_integer(
    server_opt: str,
) -> None:
    """Each client sees one batch with all its samples, and moves by a tenth."""
    server, simulation = federation(condition(server_opt={"type": server_opt, "lr": 1.0}))
    simulation.run()
    x = X.transpose(1, 0, 2, 3).astype(float) / 255
    nine, three = (part.reshape(2, -1) for part in (x[:, :9], x[:, 9:]))
    seen = [np.r_[0.1 * each.mean(1), 0.9 + 0.1 * each.var(1, ddof=1)] for each in (nine, three)]
    weights = server.model.weights
    assert vector(weights["buffers"]) == pytest.approx(0.75 * seen[0] + 0.25 * seen[1], abs=1e-6)
    counter = open_learner(condition()).task.module(weights)[0].num_batches_tracked
    assert counter.dtype == torch.int64


def test_bytes_reach_the_model_as_floats_from_0_to_1() -> None:
    floats = open_learner(condition(task={"type": f"{__name__}:Normed", "as_floats": True}))
    assert np.array_equal(delta(open_learner(condition())), delta(floats))


def test_augmentation_depends_on_the_seed_and_changes_with_each_pass() -> None:
    def learner(epochs: int, lr: float) -> Learner:
        method = {"type": "local_sgd", "batch_size": 12, "epochs": epochs, "lr": lr}
        return open_learner(
            condition(task={"type": f"{__name__}:Normed", "noisy": True}, method=method)
        )

    once, twice = learner(1, 1e-3), learner(2, 1e-3)
    assert np.array_equal(delta(once, 5), delta(once, 5))
    assert not np.allclose(delta(once, 5), delta(once, 6), rtol=1e-3)
    assert not np.allclose(delta(twice, 5), 2 * delta(once, 5), rtol=1e-2)
    evaluations = {once.task.evaluate(once.facts.init).loss for _ in range(3)}
    assert len(evaluations) == 1
    rows, theta = once.task.rows("t0"), vector(once.facts.init["theta"])
    asked = {float(once.task.objective(rows).losses(theta).sum()) for _ in range(3)}
    assert len(asked) == 1


def test_a_single_gradient_uses_augmented_images() -> None:
    task = {"type": f"{__name__}:Normed", "noisy": True}
    learner = open_learner(condition(task=task, method="fedsgd"))
    assert np.array_equal(delta(learner, 5), delta(learner, 5))
    assert not np.allclose(delta(learner, 5), delta(learner, 6), rtol=1e-3)


# ---- the networks of examples/async_cifar10


@pytest.fixture
def example(monkeypatch: pytest.MonkeyPatch) -> Any:
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.chdir(Path(__file__).parents[2])
    Condition.model_validate({"task": f"{EXAMPLE}:Cnn", "stop": {"rounds": 1}})
    return sys.modules["pictures"]


def test_a_branch_gives_the_same_result_alone(example: Any) -> None:
    torch.manual_seed(0)
    branches, x, chosen = example.Branches(84, 10, 4), torch.randn(64, 84), torch.arange(64) % 4
    together = branches(x, chosen)
    for branch in range(4):
        own = chosen == branch
        assert torch.equal(branches(x[own], chosen[own]), together[own])
        alone = x[own] @ branches.weight[branch] + branches.bias[branch]
        assert torch.allclose(alone, together[own], atol=1e-5)
    assert torch.equal(branches(x[:1], chosen[:1])[0], together[0])
    together[chosen == 1].sum().backward()
    assert branches.weight.grad.abs().sum((1, 2)).bool().tolist() == [False, True, False, False]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("task", "parameters"),
    [("Cnn", 15_626), ("RoutedCnn", 18_516), ("ResNet20", 272_186)],
)
def test_each_network_trains(example: Any, task: str, parameters: int) -> None:
    of = condition(
        task=f"{EXAMPLE}:{task}",
        partition="uniform",
        method={"type": "local_sgd", "batch_size": 8},
        clients=100,
        eval={"rows": 10},
    )
    learner = open_learner(of)
    moved = delta(learner, node="t00")
    assert moved.shape == (parameters,)
    assert np.isfinite(moved).all()
    assert (moved != 0).mean() > 0.2  # a few branches are taken, and some units are off
