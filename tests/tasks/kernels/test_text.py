"""Text tasks with fast kernels, against the same tasks without."""

import numpy as np
import pytest

from flame.runtime.compute.learner_setup import open_learner
from flame.vectors import tensor
from tests.tasks.text.learners import first_bin, off_start

pytestmark = [pytest.mark.slow, pytest.mark.text]


def results(learner):
    batch, theta = first_bin(learner), off_start(learner)
    yield from batch.jvp(theta, np.random.default_rng(1).standard_normal((2, theta.size)))
    yield from batch.gradient(theta)
    yield learner.task.evaluate({"theta": tensor(theta)}).loss


@pytest.mark.parametrize(
    ("kind", "trainable", "kernels", "tolerance"),
    [
        ("distilbert", {"type": "adapter", "reads": "layer_norm"}, "float32", 1e-5),
        ("distilbert", "adapter", "bfloat16", 2e-2),
        ("distilbert", "adapter", "int16", 2e-3),
        ("bert", "peft_lora", "int16", 2e-3),
        ("bert", "bitfit", "float32", 1e-5),
        ("bert", "head", "bfloat16", 2e-2),
        ("bert", "peft_lora", "bfloat16", 2e-2),
    ],
)
def test_results_differ_only_by_rounding(
    verdicts, text_condition, tiny, kind, trainable, kernels, tolerance
):
    task = {"type": "text", "data": "small", "model": str(tiny(kind)), "trainable": trainable}
    fields = {"task": task | {"padding": "minimal"}, "eval": {"batch_size": 8}}
    plain, fast = (
        open_learner(text_condition(**fields, kernels=name)) for name in ("plain", kernels)
    )
    compared = [*zip(results(plain), results(fast), strict=True)]
    for expected, got in compared:
        assert np.linalg.norm(got - expected) <= tolerance * np.linalg.norm(expected)
    if kernels == "bfloat16":
        assert fast.facts.kernels.endswith("packed bfloat16")
        assert not np.array_equal(*compared[0])


def test_evaluation_takes_the_same_rows_in_order_of_length(verdicts, tiny_learner):
    plain, fast = (tiny_learner(tokens=64, kernels=name).task for name in ("plain", "float32"))
    (rows,), (sorted_rows,) = plain.data.test(), fast.data.test()
    assert sorted(rows) == sorted(sorted_rows)
    lengths = fast.data.read(sorted_rows).x[1].sum(1).tolist()
    assert lengths == sorted(lengths) != plain.data.read(rows).x[1].sum(1).tolist()
