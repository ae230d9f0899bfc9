"""A user's metric has a direction, is validated on the reported model, and may be bold."""

import pytest
import torch

import flame
from flame.core.metric_direction import declared_directions
from flame.errors import ComparisonWarning, ConfigError
from flame.launch.results.export_command import export_curves
from flame.tasks.task import TaskWarning
from tests.refusals import assert_refused
from tests.results.forecasting import Undeclared

X = torch.randn(200, 3, generator=torch.Generator().manual_seed(0))
Y = (X[:, 0] > 0).long()

ROWS = [*range(5), *range(147, 200)]


class Halves(flame.Task):
    def model(self):
        return torch.nn.Linear(3, 2)

    def train(self):
        return X[:100], Y[:100]

    def validation(self):
        return X[100:147], Y[100:147]

    def test(self):
        return X[147:], Y[147:]


class Leaking(Halves):
    def test(self):
        return X[ROWS], Y[ROWS]


class ByName(Undeclared):
    lower_is_better = ("mae",)


class Flipped(flame.Algorithm):
    """It reports the opposite of the server's model, so less training is better."""

    called: str = "accuracy"
    lower_is_better = ("missed", "on_test")

    def evaluate(self, server):
        model, (x, y) = server.model(), server.task.test()
        missed = torch.cat([model(x).argmax(1) != y for x, y in server.batches()])
        return {
            self.called: server.score({name: -each for name, each in server.weights.items()}),
            "missed": missed.float().mean(),
            "on_test": (model(x).argmax(1) != y).float().mean(),
            "rows": len(missed),
        }


class Unvalidated(flame.Algorithm):
    def evaluate(self, server):
        return {"accuracy": 1 - self.lr}


class Gap(Halves):
    lower_is_better = True

    def metrics(self, outputs, labels):
        return {"gap": float(torch.nn.functional.cross_entropy(outputs, labels))}


class OwnScore(flame.Algorithm):
    def evaluate(self, server):
        return {"score": 1.0}


class OwnMerit(OwnScore):
    lower_is_better = False


class Counting(flame.Algorithm):
    def start(self, server):
        server.state = {"calls": torch.zeros(1)}

    def evaluate(self, server):
        server.state["calls"] += 1
        return {"calls": server.state["calls"], "second": server.is_validating}


@pytest.fixture(autouse=True)
def in_own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def settings(**more):
    return {"task": Halves(), "clients": 2, "buffer_size": 2, "stop": {"rounds": 2}} | more


def run(method, **more):
    return flame.run(flame.Condition(method=method, concurrency=2, **settings(**more)))


def tuned(method, by="score"):
    tune = {"grid": {"method.lr": [1.0, 0.001]}, "by": by}
    return flame.experiment([method], seeds=[1], tune=tune, concurrency=2, **settings())


def bold_rows(table):
    return [line.split()[1] for line in table.markdown().splitlines() if "**" in line]


def test_an_algorithms_directions_win_over_the_tasks():
    task = type("Task", (), {"lower_is_better": {"cost": True, "gap": True}})
    method = type("Method", (), {"lower_is_better": {"gap": False, "worded": "max"}})
    found = declared_directions(task, method, score="cost")
    assert found == {"cost": True, "score": True, "gap": False}


@pytest.mark.slow
def test_the_score_may_be_declared_by_its_name():
    made = run(flame.FedAvg(), task=ByName())
    assert flame.open_runs(made).finals()["peak"][0] == made.curve()["score"].min()


@pytest.mark.slow
@pytest.mark.parametrize("called", ["accuracy", "score"])
def test_the_reported_model_is_validated_and_ranked(called):
    runs = [run(Flipped(lr=lr, called=called)) for lr in (1.0, 0.001)]
    last = runs[1].curve().row(-1, named=True)
    wrong = float((runs[1].model()(X[100:147]).argmax(1) != Y[100:147]).float().mean())
    assert (last["validation_score"], last["validation_missed"]) == pytest.approx((wrong, wrong))
    assert (last["rows"], last["validation_rows"]) == (53, 47)
    assert flame.open_runs(runs).best().paths == [runs[1].path]


@pytest.mark.parametrize("method", [OwnScore, OwnMerit])
def test_held_out_keeps_the_tasks_direction_beside_an_algorithms_score(method):
    runs = [run(method(lr=lr), task=Gap(), eval={"held_out": 0.2}) for lr in (0.001, 0.5)]
    results, gaps = flame.open_runs(runs), runs[1].curve()["held_out"]
    with pytest.warns(ComparisonWarning, match="on the test set"):
        assert results.best("held_out").paths == [runs[1].path]
    assert results._runs[1].reported("peak", "held_out") == gaps.min() < gaps.max()


def test_rows_that_clients_keep_aside_are_validated_on():
    with pytest.warns(TaskWarning, match="also in"):
        made = run(Flipped(), task=Leaking(), eval={"validation": 0.2})
    assert made.curve()["validation_rows"][-1] == 20


@pytest.mark.slow
def test_a_score_that_cannot_be_validated_is_ranked_itself_with_a_warning():
    runs = [run(Unvalidated(lr=lr)) for lr in (1.0, 0.001)]
    with pytest.warns(ComparisonWarning, match="on the test set.*`server.batches`"):
        assert flame.open_runs(runs).best().paths == [runs[1].path]


@pytest.mark.slow
def test_validating_leaves_the_state_unchanged():
    with pytest.warns(TaskWarning, match="lasts only for this call"):
        curve = run(Counting()).curve()
    assert {*curve["calls", "validation_calls", "second", "validation_second"].rows()} == {
        (1, 1, 0, 1)
    }


@pytest.mark.slow
def test_a_declared_metric_can_be_tuned_by():
    [note] = tuned(Flipped, "missed").tuned().notes
    assert note == "tuned by validation_missed on seed 0: Flipped method.lr=1.0"
    with pytest.warns(ComparisonWarning, match="`on_test` isn't computed on the validation data"):
        tuned(Flipped, "on_test")
    assert_refused(lambda: tuned(Flipped, "rows"), 'lower_is_better = {"rows": True}')


@pytest.mark.slow
def test_only_known_directions_and_like_rows_are_bold(tmp_path):
    paths = [
        run(Flipped(lr=lr), baseline=name, stop={"rounds": rounds}).path
        for name, lr in (("slow", 0.001), ("fast", 1.0))
        for rounds in (1, 2)
    ]
    [*export_curves(paths, tmp_path / "curves")]
    for results in map(flame.open_runs, (paths, tmp_path / "curves")):
        missed, rows = (
            results.table(metrics=each, columns="buffer_size") for each in ("missed", "rows")
        )
        assert (bold_rows(missed), bold_rows(rows)) == (["fast", "fast"], [])
        assert "only rows with the same `stop.rounds` compete for bold" in missed.notes
        assert any(note.startswith("no `rows` is bold") for note in rows.notes)


@pytest.mark.slow
def test_rates_kernels_and_caveats_stand_under_the_table_once(tmp_path):
    with pytest.warns(TaskWarning) as said:
        paths = [
            run(flame.FedAvg(lr=lr), baseline=name, task=Leaking(), kernels="int16").path
            for name, lr in (("try one", 0.02), ("try two", 0.1))
        ]
    assert any(str(each.message).startswith("`kernels") for each in said)
    [*export_curves(paths, tmp_path / "curves")]
    for results in map(flame.open_runs, (paths, tmp_path / "curves")):
        rates, kernels, leak = results.table().notes
        assert rates == "`method.lr` differs: 0.02 in try one; 0.1 in try two"
        assert kernels == "kernels used: plain"
        assert leak.startswith("5 of 58 compared rows of `test` are also in")


class WithUplink(flame.Algorithm):
    lower_is_better = ("uplink",)

    def evaluate(self, server):
        return {"uplink": self.lr + sum(len(y) for _, y in server.batches())}


@pytest.mark.slow
def test_an_own_metric_called_uplink_can_be_tuned_by_and_the_cost_needs_a_target():
    assert "method.lr=0.001" in tuned(WithUplink, "uplink").tuned().notes[0]
    with pytest.raises(ConfigError, match="needs a score to reach"):
        tuned(Flipped, "uplink")
