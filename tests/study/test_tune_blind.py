"""By default, the test set chooses neither the settings nor where a stop rule ends a run."""

import pytest
from torch import nn

import flame
from flame.config.files.tuning_grids import parse_tune
from flame.tasks.held_out import tenth_of_all
from tests.refusals import assert_refused
from tests.tasks.pytorch.tasks import X, Y, condition, learner, task

AUTO = {"eval": {"validation": "auto"}}


class Signs(flame.Task):
    is_flipped: bool

    def model(self):
        return nn.Linear(4, 2)

    def train(self):
        return X[:40], Y[:40]

    def test(self):
        return X[40:], 1 - Y[40:] if self.is_flipped else Y[40:]


@pytest.mark.slow
def test_the_winner_does_not_depend_on_the_test_labels(tmp_path):
    def reported(is_flipped):
        settings = {"clients": 2, "stop": {"rounds": 5}, "runs": tmp_path / str(is_flipped)}
        own, tune = Signs(is_flipped=is_flipped), {"grid": {"method.lr": [1e-4, 0.5]}}
        return flame.experiment(["fedavg"], seeds=[1], task=own, tune=tune, **settings)

    usual, flipped = reported(False), reported(True)
    assert usual.finals()["method.lr"][0] == flipped.finals()["method.lr"][0] == 0.5
    assert "validation_score" not in usual[0].curve().columns  # it trains on all rows


@pytest.mark.parametrize(
    ("settings", "validation"),
    [
        ({"task": "toy"}, "auto"),
        ({"task": "toy", "eval": {"validation": 0}}, 0),
        ({"task": "surrogate"}, 0),
        ({"task": task(validation=lambda: (X, Y))}, 0),
        ({"task": task(validation=lambda: (X, Y)), "method": "ditto"}, "auto"),
    ],
)
def test_only_tuning_runs_without_validation_data_keep_some_aside(settings, validation):
    tune = parse_tune({"grid": {"seconds": [1]}}, ["fedavg"], "tune")
    search = tune.search("main", "fedavg", lambda point, seed: condition(**settings))
    assert [each.eval.validation for _, each in search.trials] == [validation]


def test_tiny_clients_give_a_tenth_of_all_rows_and_keep_one():
    sizes = dict(enumerate([1, 1, 2, 1, 3, 4] * 20))
    given = tenth_of_all(sizes, 1)
    assert sum(given.values()) == 24
    assert all(given[client] < size for client, size in sizes.items())


def test_the_tenth_leaves_a_bin_and_no_batch_of_one():
    def trained_on(own, method):
        return [*learner(own, method=method, **AUTO).facts.samples.values()]

    normed = task(model=lambda: nn.Sequential(nn.BatchNorm1d(4), nn.Linear(4, 2)))
    assert trained_on(task(), flame.FedAvg(batch_size=17)) == [18, 18]
    assert trained_on(normed, flame.FedAvg(batch_size=17)) == [19, 19]
    assert trained_on(task(), {"type": "backprop", "batch_size": 19}) == [19, 19]
    small = learner(normed, method=flame.FedAvg(batch_size=8), clients=4, **AUTO)
    assert [*small.facts.samples.values()] == [8] * 4


def test_clients_that_can_spare_no_sample_are_told_how_to_tune():
    assert_refused(lambda: learner(task(), clients=40, **AUTO), "`eval.validation: 0`")


def test_validation_data_of_the_task_leave_all_rows_to_train_on():
    own = task(test=lambda: (X[40:60], Y[40:60]), validation=lambda: (X[60:], Y[60:]))
    assert [*learner(own, **AUTO).facts.samples.values()] == [20, 20]


def test_a_stop_rule_reads_validation_rows_where_there_are_some():
    def reads(own, stop=(), **settings):
        stop = {"rounds": 2, "rule": "saturation", **dict(stop)}
        return condition(own, stop=stop, **settings).stop.rule_reads

    validated = task(validation=lambda: (X, Y))
    assert reads(validated) == reads("toy", eval={"validation": 0.2}) == "validation"
    assert reads("toy") == reads(validated, {"rule_reads": "test"}) == "test"
