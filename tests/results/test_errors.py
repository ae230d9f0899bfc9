"""A score may be an error, or an algorithm's own: choices, targets, peaks and titles follow."""

import pytest
import torch

import flame
from flame.core.metric_direction import is_error
from flame.launch.results.export_command import export_curves
from flame.tasks.task import TaskWarning
from tests.portal.asking import compared
from tests.refusals import assert_refused
from tests.results.forecasting import Declared, Undeclared, X, Y


class Signs(Undeclared):
    def train(self):
        return X[:100], (Y[:100] > 0).long()

    def test(self):
        return X[100:], (Y[100:] > 0).long()

    def model(self):
        return torch.nn.Linear(3, 2)

    metrics = flame.Task.metrics


class Denied(Undeclared):
    lower_is_better = False


class Detection(Undeclared):
    def metrics(self, outputs, y):
        return {"error_detection_f1": 1 / (1 + super().metrics(outputs, y)["mae"])}


class Regret(flame.Algorithm):
    lower_is_better = True

    def evaluate(self, server):
        return {"score": 10.0 - self.lr * server.version}


class Both(flame.Algorithm):
    def evaluate(self, server):
        return {"score": -7.0, "accuracy": 0.25}


def condition(task, method, **more):
    shared = {"clients": 4, "buffer_size": 4, "concurrency": 4, "stop": {"rounds": 5}}
    return flame.Condition(task=task, method=method, **{**shared, **more})


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    folder, shares = tmp_path_factory.mktemp("runs"), {"validation": 0.2, "held_out": 0.2}
    shares["per_client"] = True
    return [
        flame.run(condition(Declared(), flame.FedAvg(lr=lr), eval=shares), runs=folder)
        for lr in (0.001, 0.1)
    ]


@pytest.mark.slow
@pytest.mark.parametrize("saved", [False, True])
def test_best_peak_and_target_look_for_the_lowest_error(runs, saved, tmp_path):
    paths = [run.path for run in runs]
    if saved:
        [*export_curves(paths, tmp_path)]
    results, errors = flame.open_runs(tmp_path if saved else paths), runs[1].curve()["score"]
    assert errors.is_sorted(descending=True)
    for metric in (None, "score", "mae", "peak", "held_out"):
        assert results._best(metric).finals()["method.lr"].to_list() == [0.1]
    finals = results.finals(target=errors[2])
    assert finals["rounds_to_target"].to_list() == [None, 3]
    assert finals["peak"][1] == errors.min()


def test_the_worst_clients_have_the_highest_errors(runs):
    last = runs[1].curve().row(-1, named=True)
    assert last["held_out_worst"] == runs[1].client_scores().filter(commits=5)["score"].max()


def test_the_portal_knows_the_direction(runs):
    steps = compared(runs[1].path).saved_targets(99)["steps"][:-1]
    assert [(step["sign"], step["target"]) for step in steps] == [
        (-1, score) for score in runs[1].curve()["score"]
    ]


@pytest.mark.slow
def test_a_falling_error_is_progress_and_no_stall(tmp_path):
    stop = {"rounds": 5, "stall": {"on": "score", "window_s": 2.0, "min_delta": 1e-4}}
    more = {"stop": stop, "delays": {"values": [1.0]}}
    run = flame.run(condition(Declared(), flame.FedAvg(steps=1), **more), runs=tmp_path)
    assert run.verdict == "COMPLETED"
    run = flame.run(condition(Undeclared(), flame.FedAvg(steps=1), **more), runs=tmp_path)
    assert run.verdict == "COMPLETED"
    run = flame.run(condition(Denied(), flame.FedAvg(steps=1), **more), runs=tmp_path)
    assert run.verdict == "STALLED"


@pytest.mark.parametrize("task", [Declared(), Undeclared()])
def test_a_lower_limit_on_an_error_is_refused(task, tmp_path):
    stop = {"rounds": 5, "target": {"at_least": 0.1}}
    assert_refused(
        lambda: flame.run(condition(task, flame.FedAvg(), stop=stop), runs=tmp_path), "at_most: 0.1"
    )


@pytest.mark.slow
def test_the_name_of_an_error_gives_its_direction_and_flame_says_so(tmp_path, caplog):
    shared = {"seeds": [1], "stop": {"rounds": 3}, "eval": {"validation": 0.2}, "runs": tmp_path}
    tune = {"grid": {"method.lr": [0.0001, 0.05]}}
    results = flame.experiment(["fedavg"], task=Undeclared(), tune=tune, **shared)
    errors = next(iter(results)).curve()["score"]
    assert results.finals(target=errors[1])["method.lr", "rounds_to_target"].row(0) == (0.05, 2)
    assert caplog.text.count("a lower `mae` is assumed to be better") == 1
    assert "a lower `mae` is assumed to be better" in str(results.table())


def test_a_merit_that_is_named_after_errors_is_not_taken_for_one(tmp_path):
    with pytest.warns(TaskWarning, match="can't tell whether the score `error_detection_f1`"):
        run = flame.run(condition(Detection(), flame.FedAvg(steps=1)), runs=tmp_path)
    assert flame.open_runs([run]).finals()["peak"][0] == run.curve()["score"].max()


@pytest.mark.slow
def test_an_algorithms_own_score_has_its_title_and_direction_beside_the_accuracy(tmp_path):
    runs = [
        flame.run(condition(Signs(), method, eval={"validation": 0.2}), runs=tmp_path)
        for method in (Regret(lr=0.1), Regret(lr=0.2), flame.FedAvg(lr=0.1))
    ]
    own, _, plain = (run.curve() for run in runs)
    assert own["score"][-1] == 9.5
    assert own["accuracy"].to_list() == plain["accuracy"].to_list()
    results = flame.open_runs(runs[:2])
    titles = results.table(metrics=["score", "validation_score"]).cells()[0]
    assert titles[-2:] == ["score", "validation accuracy"]
    assert (
        "Regret: accuracy is that of the server's model"
        in results.table(metrics="accuracy").notes[-1]
    )
    assert results._best().paths == [runs[1].path]


@pytest.mark.slow
def test_an_own_score_is_not_lost_beside_an_accuracy(tmp_path):
    curve = flame.run(condition(Signs(), Both()), runs=tmp_path).curve()
    assert curve["score", "accuracy"].row(-1) == (-7.0, 0.25)


def test_known_errors_are_told_by_their_words():
    errors = [
        "mae",
        "RMSE",
        "val_mse",
        "MeanAbsoluteError",
        "top1_error",
        "perplexity",
        "test loss",
        "word_error_rate",
        "mae_0",
    ]
    others = ["accuracy", "neg_mae", "-mse", "1-wer", "r2", "power", "loss_drop", "confidence"]
    others += ["error_detection_f1", "error_correction_rate", "rate", ""]
    assert [*filter(is_error, errors + others)] == errors


@pytest.mark.slow
@pytest.mark.parametrize("after", ["evaluation", "assignment"])
def test_clients_are_ranked_by_the_tasks_score_beside_an_algorithms_own(after, tmp_path):
    shares = {"held_out": 0.4, "per_client": True, "held_out_after": after}
    curve = flame.run(condition(Signs(), Regret(lr=0.1), eval=shares), runs=tmp_path).curve()
    assert curve["held_out_worst"][-1] < curve["held_out_best"][-1]


class WithUnit(Undeclared):
    def metrics(self, outputs, y):
        return {"mae_kwh": super().metrics(outputs, y)["mae"]}


class DeclaredWithUnit(WithUnit):
    lower_is_better = {"mae_kwh": True}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*(can't tell whether the score|edge of its grid)")
def test_nothing_is_tuned_or_stopped_by_a_score_of_unknown_direction(tmp_path):
    def tuned(task):
        tune, shared = {"grid": {"method.lr": [0.0001, 0.05]}}, {"seeds": [1], "runs": tmp_path}
        return flame.experiment(["fedavg"], task=task, tune=tune, stop={"rounds": 3}, **shared)

    stopped = condition(WithUnit(), flame.FedAvg(), stop={"rounds": 3, "rule": "saturation"})
    for attempt in (lambda: tuned(WithUnit()), lambda: flame.run(stopped, runs=tmp_path)):
        assert_refused(attempt, "`mae_kwh`", "lower_is_better")
    assert not [*tmp_path.glob("*_sim")]
    assert tuned(DeclaredWithUnit()).finals()["method.lr"][0] == 0.05
