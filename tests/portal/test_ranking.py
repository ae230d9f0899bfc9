"""The portal ranks runs by the number by which `best()` does."""

import pytest

import flame
from flame.portal.node_records import summarize
from tests.tasks.measured import OwnSets, condition


class WithCommonTest(OwnSets):
    def test(self):
        x, y = self.client_train(0)
        return x + 0.01, y


@pytest.mark.slow
@pytest.mark.parametrize(("method", "metric"), [("fedrep", "held_out"), ("local_sgd", "score")])
def test_personal_models_are_ranked_by_the_clients_own_test_sets(method, metric, tmp_path):
    run = flame.run(condition(WithCommonTest(), method), flame.World(pool=0), runs=tmp_path)
    last = run.curve().row(-1, named=True)
    assert last["held_out"] != last["score"]
    assert summarize(run.path, run.verdict)["tuned"]["value"] == last[metric]
