"""Tables and tunings say if a model gives all test samples one label."""

import pytest
import torch

import flame
from flame.analysis.saved_curves import curve_text
from flame.store.rundir import RunDir

pytestmark = pytest.mark.slow

X = torch.randn(120, 2, generator=torch.Generator().manual_seed(0))
Y = (X[:, 0] > 0).long()
SMALL = {"clients": 2, "clients_per_round": 2, "stop": {"rounds": 3}}
STUCK, LEARNING = 1e-6, 2.0


class Biased(flame.Task):
    """Its first model predicts class 0."""

    def model(self):
        model = torch.nn.Linear(2, 2)
        with torch.no_grad():
            model.weight.zero_()
            model.bias.copy_(torch.tensor([1.0, 0.0]))
        return model

    def train(self):
        return X[:80], Y[:80]

    def validation(self):
        return X[80:100], Y[80:100]

    def test(self):
        return X[100:], Y[100:]


class OneLabel(Biased):
    def test(self):
        return X[100:][Y[100:] == 0], Y[100:][Y[100:] == 0]


def run(folder, rate, task=Biased):
    made = flame.Condition(baseline="fedavg", task=task(), method={"lr": rate}, **SMALL)
    return flame.run(made, runs=folder)


def notes(results):
    return [note for note in results.table().notes if "single class" in note]


def test_a_table_names_the_row_also_from_a_curve_file(tmp_path):
    stuck, learned = (run(tmp_path, rate) for rate in (STUCK, LEARNING))
    assert [len(each.model()(X[100:]).argmax(1).unique()) for each in (stuck, learned)] == [1, 2]
    assert notes(flame.open_runs(tmp_path)) == [
        "the last model predicts a single class in fedavg 1e-06"
    ]
    (file := tmp_path / "stuck.curve.json").write_text(curve_text(RunDir(stuck.path)))
    assert notes(flame.open_runs(file)) == ["the last model predicts a single class in fedavg"]


def test_a_test_set_of_one_class_is_no_fault_of_the_model(tmp_path):
    assert notes(flame.open_runs(run(tmp_path, STUCK, OneLabel).path)) == []


def test_a_tuning_notes_such_losers_and_warns_of_such_a_winner(tmp_path):
    def tuned(*rates):
        tune = {"grid": {"method.lr": [*rates]}}
        folder = tmp_path / str(rates[-1])
        return flame.experiment(["fedavg"], task=Biased(), tune=tune, runs=folder, **SMALL)

    assert notes(tuned(STUCK, LEARNING)) == [
        "fedavg: 1 of 2 tuning runs ended with a model that predicts a single class"
    ]
    with pytest.warns(match="method.lr=0.0001 has won, although it predicts a single class"):
        tuned(STUCK, 1e-4)
