"""The toy task: gradients, learning, determinism, and what it imports."""

import os
import subprocess
import sys

import numpy as np
import pytest

from flame.config import Condition, ConfigError
from flame.core.computations import Evaluate, Work
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks.toy import SoftmaxRegression


def condition(**changes) -> Condition:
    return Condition.model_validate({"task": "toy", "stop": {"cycles": 1}, **changes})


def batch() -> tuple[SoftmaxRegression, np.ndarray]:
    rng = np.random.default_rng(1)
    return SoftmaxRegression(rng.normal(size=(6, 4)), rng.integers(0, 3, 6), 3), rng.normal(size=15)


def test_gradient_and_slopes_agree_with_finite_differences():
    objective, theta = batch()
    losses, gradient = objective.gradient(theta)
    h, eye = 1e-6, np.eye(15)
    numeric = [
        (objective.losses(theta + h * e).mean() - objective.losses(theta - h * e).mean()) / (2 * h)
        for e in eye
    ]
    assert gradient == pytest.approx(numeric, abs=1e-8)
    same, slopes = objective.jvp(theta, eye)
    assert slopes.mean(axis=1) == pytest.approx(gradient, abs=1e-12)
    assert np.array_equal(same, losses)


def test_facts_and_bins():
    method = {"type": "forward_gradient", "batch_size": 8}
    learner = open_learner(
        condition(
            task={"type": "toy", "features": 5, "classes": 4, "samples": 30},
            method=method,
            eval={"rows": 50},
        )
    )
    assert learner.facts.bins == 3
    assert learner.facts.layout.shapes == ((4, 5), (4,))
    assert (
        open_learner(condition(method={"type": "forward_gradient", "max_bins": 2})).facts.bins == 2
    )
    got = learner.run(Work("t0", 0, 2, 1, learner.facts.init))
    assert (got.samples, got.sent["delta"].dtype, got.sent["delta"].shape) == (8, "float64", (24,))
    assert (got.loss, got.utility) == pytest.approx((np.log(4), 8 * np.log(4)))
    assert learner.run(Evaluate(0, learner.facts.init)).samples == 50
    with pytest.raises(IndexError, match="no bin 3"):
        learner.run(Work("t0", 0, 3, 1, learner.facts.init))


def test_the_seed_reaches_the_data_and_the_partition_shapes_it():
    one, two = open_learner(condition(seed=1)), open_learner(condition(seed=2))
    assert one.facts.data != two.facts.data
    assert open_learner(condition(seed=1)).facts == one.facts
    assert (
        open_learner(condition(partition={"type": "niid_label", "alpha": 0.1})).facts.data
        != one.facts.data
    )


def test_too_few_samples_is_a_clear_error():
    with pytest.raises(ConfigError, match=r"3 samples[^$]*`method.batch_size` 8\nhint: "):
        open_learner(condition(task={"type": "toy", "samples": 3}))


PRINT_BITS = """
import sys
from flame.config import Condition
from flame.core.computations import Evaluate, Work
from flame.runtime.compute.learner_setup import open_learner
for task in ("toy", "surrogate"):
    skewed = {"partition": {"type": "niid_label"}} if task == "toy" else {}
    learner = open_learner(Condition(task=task, stop={"cycles": 1}, **skewed))
    facts = learner.facts
    worked = learner.run(Work("t3", 1, 2, 99, facts.init))
    print(facts.data, facts.init, worked, learner.run(Evaluate(1, facts.init)))
print([name for name in ("torch", "transformers") if name in sys.modules])
"""


@pytest.mark.slow
def test_every_process_gives_the_same_bits_without_heavy_imports():
    outputs = [
        subprocess.run(
            [sys.executable, "-c", PRINT_BITS],
            capture_output=True,
            text=True,
            check=True,
            env={**os.environ, "PYTHONHASHSEED": seed},
        ).stdout
        for seed in ("0", "1", "42")
    ]
    assert len(set(outputs)) == 1
    assert outputs[0].splitlines()[-1] == "[]"
