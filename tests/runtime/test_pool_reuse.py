"""A pool sends work to the process that has its gradient, and gives the bits of one process."""

from contextlib import closing

import orjson
import pytest

import flame
from flame.core.computations import Work
from flame.runtime.compute import pool, pool_size
from flame.runtime.compute.learner_setup import open_learner
from flame.tasks import gradient_cache
from tests.runtime.wide import models, wide

pytestmark = pytest.mark.slow

METHOD = {"type": "forward_gradient", "estimator": "from_gradient", "batch_size": 4}


@pytest.mark.parametrize("room", [pool.AHEAD_BYTES, 0])
def test_each_gradient_is_computed_by_one_process(room, monkeypatch):
    monkeypatch.setattr(pool, "AHEAD_BYTES", room)
    monkeypatch.setattr(gradient_cache, "VERIFY_FACTOR", 1000)
    learner = open_learner(wide(METHOD))
    weights, nodes = dict(learner.facts.init), ["t0", "t1", "t2", "t3", "t4"]
    with closing(pool.Pool(learner, 2, reuses_gradients=True)) as two:
        for seed in range(6):
            works = [Work(node, 0, seed // 3, seed, weights) for node in nodes]
            claims = [*map(two.submit, works)]
            results = [claim.wait().result for claim in reversed(claims)]
            assert results[::-1] == [*map(learner.run, works)]
            nodes.reverse()
        first_reuses = sum(bool(process.counts) for process in two.processes)  # they are verified
        assert two.counts()["gradient_misses"] == 2 * len(nodes) + first_reuses


def test_short_reuses_between_long_gradients_keep_the_pool(tmp_path, monkeypatch):
    def is_long(seconds, nbytes):
        return seconds > 0.01

    def note(self, seconds):
        real_note(self, 1.0 if self._works == 0 else 0.0)

    real_note = pool_size.Automatic._note
    monkeypatch.setattr(pool_size, "usable_cores", lambda: 2)
    monkeypatch.setattr(pool_size, "is_worth_sending", is_long)
    monkeypatch.setattr(pool_size.Automatic, "_note", note)
    condition = wide(METHOD, commit=[{"type": "cap", "max": 4}], stop={"rounds": 3})
    run = flame.run(condition, flame.World(pool="auto"), runs=tmp_path)
    assert models(run) == models(flame.run(condition, flame.World(pool=0), runs=tmp_path))
    assert orjson.loads(run.frame("step_timing")["counts"][0])["processes"] == 2
