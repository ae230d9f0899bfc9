"""The processes of a pool share an evaluation, and get the bits of one process."""

from contextlib import closing

import pytest

from flame.core.computations import Evaluate
from flame.runtime.compute import pool
from flame.vectors import tensor
from tests.tasks.text.learners import off_start

pytestmark = pytest.mark.text


@pytest.mark.slow_except("7")
@pytest.mark.parametrize("batch_size", [2, 7])
def test_a_shared_evaluation_equals_a_whole_one(tiny_learner, batch_size):
    learner = tiny_learner(trainable="adapter", eval={"rows": 40, "batch_size": batch_size})
    request = Evaluate(1, {"theta": tensor(off_start(learner))})
    with closing(pool.Pool(learner, 2)) as two:
        claim = two.submit(request)
        assert isinstance(claim, pool.SharedClaim)
        shared = claim.wait().result
    assert shared == learner.run(request) != learner.run(Evaluate(0, dict(learner.facts.init)))


@pytest.mark.slow
def test_a_failing_share_gives_way_to_the_whole_evaluation(tiny_learner, monkeypatch):
    learner = tiny_learner(trainable="adapter")
    monkeypatch.setattr(learner.task, "compute_share", lambda *_: 1 / 0)
    request = Evaluate(1, {"theta": tensor(off_start(learner))})
    with closing(pool.Pool(learner, 2)) as two:
        assert two.submit(request).wait().result == learner.run(request)
