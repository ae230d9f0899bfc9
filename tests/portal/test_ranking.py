"""The portal ranks runs by the number by which `best()` does."""

import pytest

import flame
from tests.portal.asking import listed
from tests.tasks.measured import OwnSets, condition


class WithCommonTest(OwnSets):
    def test(self):
        x, y = self.client_train(0)
        return x + 0.01, y


@pytest.mark.slow
@pytest.mark.parametrize(("method", "metric"), [("fedrep", "held_out"), ("local_sgd", "score")])
def test_personal_models_are_ranked_by_the_clients_own_test_sets(method, metric, tmp_path):
    made = (condition(WithCommonTest(), {"type": method, "lr": lr}) for lr in (1e-4, 0.1))
    runs = [flame.run(each, flame.World(pool=0), runs=tmp_path) for each in made]
    found = listed(*(run.path for run in runs))
    (best,) = (arm for arm in found["arms"] if arm["is_best"])
    assert found["experiments"][0]["metric"] == metric
    assert best["values"][metric] == max(run.curve()[metric][-1] for run in runs)
