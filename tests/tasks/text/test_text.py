"""Text tasks: the cache changes no bit, a head on MiniLM learns, and a broken model is refused."""

import os
import subprocess
import sys

import numpy as np
import pytest

from flame.core.computations import Evaluate, Work
from flame.core.rng import derive
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.compute.prefix_cache import fill_cache, reachable_bins
from flame.runtime.compute.prefix_cache_worker import fill_share
from flame.vectors import tensor, vector, weighted_mean

pytestmark = pytest.mark.text
torch = pytest.importorskip("torch")

from flame.tasks.text import classifier, network  # noqa: E402
from tests.tasks.text.learners import off_start  # noqa: E402

BITFIT = {"type": "bitfit", "last_layers": 1}
DIFFERENCE = {"type": "forward_gradient", "estimator": {"type": "central_difference", "h": "auto"}}


@pytest.mark.slow
@pytest.mark.parametrize("trainable", ["head", BITFIT])
@pytest.mark.parametrize("method", ["forward_gradient", DIFFERENCE, "backprop", "local_sgd"])
def test_cached_and_uncached_give_the_same_bits(tiny_learner, trainable, method):
    kept, read, computed = (
        tiny_learner(trainable=trainable, method=method, prefix_cache=cache)
        for cache in (True, True, False)
    )
    weights = {"theta": tensor(off_start(kept))}
    for request in (Work("t2", 1, 3, derive(1, "probe"), weights), Evaluate(1, weights)):
        results = [learner.run(request) for learner in (kept, read, computed)]
        assert results[0] == results[1] == results[2]
    assert read.counts()["prefix_hits"] > 0
    assert read.counts()["prefix_misses"] == 0
    assert computed.counts()["prefix_hits"] == 0
    assert (len(kept.notes), len(computed.notes)) == (0, 1)


def test_all_seeds_and_splits_have_one_digest_of_the_texts(tiny_learner):
    one, other = tiny_learner(seed=1), tiny_learner(seed=2, clients=7)
    assert one.facts.data != other.facts.data
    assert one.task.contents() == other.task.contents() is not None


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["bert", "distilbert"])
def test_the_estimators_agree_with_backprop(tiny_learner, kind):
    learners = [
        tiny_learner(kind, trainable=BITFIT, method=method)
        for method in ("backprop", "forward_gradient", DIFFERENCE)
    ]
    theta = tensor(off_start(learners[0]))
    back, forward, difference = (
        learner.run(Work("t1", 0, 0, 7, {"theta": theta})) for learner in learners
    )
    v = np.random.Generator(np.random.Philox(key=7)).standard_normal(theta.shape[0])
    expected = (vector(back.sent["delta"]).astype(np.float64) @ v) * v
    size = np.linalg.norm(expected)
    assert np.linalg.norm(vector(forward.sent["delta"]) - expected) < 1e-3 * size
    assert np.linalg.norm(vector(difference.sent["delta"]) - expected) < 3e-2 * size
    assert forward.loss == back.loss == pytest.approx(difference.loss, abs=1e-3)


@pytest.mark.slow
def test_results_have_all_fields(tiny_learner):
    learner = tiny_learner(trainable=BITFIT, method="forward_gradient")
    got = learner.run(Work("t1", 0, 0, 7, learner.facts.init))
    delta = got.sent["delta"]
    assert (delta.dtype, delta.shape, got.samples, got.probes, got.passes) == (
        "float32",
        (learner.facts.layout.size,),
        8,
        1,
        1,
    )
    assert (got.loss, got.utility) == pytest.approx((np.log(4), 8 * np.log(4)), rel=1e-6)
    found = learner.run(Evaluate(0, learner.facts.init))
    assert (found.samples, len(found.metrics), found.metrics["mcc"]) == (40, 8, 0.0)
    assert learner.facts.bins == 5


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "lr", "accuracy"), [("backprop", 0.5, 0.5), ("forward_gradient", 0.02, 0.35)]
)
def test_a_head_on_minilm_learns(text_condition, method, lr, accuracy):
    learner = open_learner(text_condition(trainable="head", method=method))
    weights, start = dict(learner.facts.init), learner.run(Evaluate(0, learner.facts.init))
    for step in range(60):
        works = [Work(f"t{n}", step, step % 5, derive(step, n), weights) for n in range(4)]
        mean = weighted_mean([vector(learner.run(work).sent["delta"]) for work in works], [1.0] * 4)
        weights = {"theta": tensor(vector(weights["theta"]) - np.float32(lr) * mean)}
    end = learner.run(Evaluate(60, weights))
    assert end.loss < 0.93 * start.loss
    assert end.score >= accuracy


def touched(learner: Learner) -> list:
    """Return every batch that a run can use."""
    return [*reachable_bins(learner), *learner.task._eval_batches()]


@pytest.mark.slow
def test_warming_the_cache_computes_every_batch_of_the_run(tiny_learner, monkeypatch):
    monkeypatch.setattr(classifier, "ALONE", 6)
    monkeypatch.setattr(classifier, "usable_cores", lambda: 2)
    how = {"trainable": BITFIT, "tokens": 12, "stop": {"cycles": 1}}
    learner = tiny_learner(**how)
    assert len(touched(learner)) == 4 * 2 + 2
    fill_cache(learner)
    fresh, alone = tiny_learner(**how), tiny_learner(**how, prefix_cache=False)
    assert fresh.task._prefix.missing(touched(fresh)) == []
    for rows in touched(fresh):
        assert torch.equal(
            fresh.task.objective(rows).inputs()[0], alone.task.objective(rows).inputs()[0]
        )
    assert fresh.counts()["prefix_misses"] == 0


@pytest.mark.parametrize("shares", [1, 2, 3, 4, 5])
def test_the_shares_of_several_processes_cover_every_batch(tiny_learner, shares, monkeypatch):
    learner = tiny_learner(trainable="head")
    seen: list[tuple[int, ...]] = []
    monkeypatch.setattr(learner.task._prefix, "missing", lambda batches: batches)
    monkeypatch.setattr(learner.task._prefix, "get", lambda rows: seen.append(tuple(rows)))
    for share in range(shares):
        fill_share(learner, share, shares)
    assert set(seen) == {tuple(rows) for rows in touched(learner)}


def test_a_cache_without_a_prefix_is_reported(tiny_learner):
    learner = tiny_learner("albert", trainable="bitfit")
    assert "nothing lies below the first trainable parameter" in learner.notes[0]
    fill_cache(learner)
    learner.run(Work("t1", 0, 0, 7, learner.facts.init))
    assert learner.counts()["prefix_hits"] == 0


class TestSelfCheck:
    """A model that drops tangents must not start a run."""

    def test_a_part_detached(self, tiny_learner, monkeypatch):
        mean = network.pool
        monkeypatch.setattr(network, "pool", lambda x, *more: mean(x.detach(), *more))
        with pytest.raises(ArithmeticError, match=r"by central difference, [^$]*drops tangents"):
            tiny_learner(trainable=BITFIT, method="forward_gradient")

    @pytest.mark.slow
    def test_a_kernel_without_forward_mode(self, tiny_learner, monkeypatch):
        def refuse(*args):
            raise NotImplementedError(
                "Trying to use forward AD with a kernel that does not support it"
            )

        monkeypatch.setattr("flame.tasks.pytorch.objective.jvp", refuse)
        with pytest.raises(
            ArithmeticError, match=r"no forward-mode derivative[^$]*central_difference"
        ):
            tiny_learner(trainable=BITFIT, method="forward_gradient")
        tiny_learner(trainable=BITFIT, method=DIFFERENCE)


PRINT_BITS = """
import sys
from flame.config import Condition
from flame.core.computations import Evaluate, Work
from flame.runtime.compute.learner_setup import open_learner
learner = open_learner(Condition.model_validate_json(sys.stdin.read()), prefix_cache=False)
worked = learner.run(Work("t3", 1, 2, 99, learner.facts.init))
print(learner.facts, worked, learner.run(Evaluate(1, learner.facts.init)))
"""


@pytest.mark.slow
def test_minilm_gives_the_same_bits_in_another_process(text_condition):
    """This uses the real model, with other hash seeds, numbers of threads and caches."""
    condition = text_condition(
        trainable={"type": "bitfit", "last_layers": 2}, tokens=64, eval={"rows": 33}
    )
    other = subprocess.Popen(
        [sys.executable, "-c", PRINT_BITS],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env={**os.environ, "PYTHONHASHSEED": "42", "OMP_NUM_THREADS": "2"},
    )
    said, _ = other.communicate(condition.model_dump_json())
    learner = open_learner(condition)
    here = (
        learner.facts,
        learner.run(Work("t3", 1, 2, 99, learner.facts.init)),
        learner.run(Evaluate(1, learner.facts.init)),
    )
    assert said == " ".join(map(str, here)) + "\n"
    assert "float32[9988]" in said
