"""A column of a table is what its name says, whatever else the runs have."""

import pytest

import flame
from flame.analysis.run_metrics import LearningRun
from flame.errors import ConfigError
from flame.figures.script_plots import plot_run
from flame.store.rundir import RunDir
from tests.methods.algorithm.small import condition
from tests.portal.asking import compared

WATTS = {"computing": 2.0, "sending": 0.0, "receiving": 0.0, "waiting": 0.0}


class Timed(flame.Algorithm):
    def evaluate(self, server):
        return {"time": 0.001, "energy": -1.0, "uploads": 0.5}


class Rival(flame.Algorithm): ...


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("columns")
    settings = {"delays": {"values": [5]}, "system_model": {"watts": WATTS}}
    methods = Timed(steps=1), Rival(steps=1, lr=0.2)
    return [flame.run(condition(each, 2, **settings), runs=folder) for each in methods]


def test_a_metric_with_the_name_of_a_cost_stands_beside_it(runs):
    names = "time", "energy", "uploads"
    curve = runs[0].curve()
    assert curve[names].row(-1) == pytest.approx((10, 80, 8))
    assert curve[[f"task_{name}" for name in names]].row(-1) == (0.001, -1, 0.5)
    table = flame.open_runs([run.path for run in runs]).table(metrics=["time"])
    assert [row[-1] for row in table.cells()[1:]] == ["10.0"] * 2


class OddNames(flame.Algorithm):
    def evaluate(self, server):
        return {"*": 1.0, "^s.*$": 2.0, "red\x1b[31m": 3.0}


@pytest.mark.slow
def test_no_name_of_a_metric_is_a_pattern_or_steers_the_terminal(tmp_path):
    results = flame.open_runs(flame.run(condition(OddNames(steps=1), 2), runs=tmp_path).path)
    for value, name in enumerate(["task_*", "task_^s.*$", "red [31m"], 1):
        assert [*results.plot(y=name).figure.axes[0].lines[0].get_ydata()] == [value] * 2
        assert float(results.table(metrics=[name]).cells()[1][-1]) == value


@pytest.mark.slow
def test_the_references_that_share_no_model_have_no_traffic(tmp_path):
    for method in ("centralized", "fedavg", "local_only"):
        sizes = {"buffer_size": 1} if method == "centralized" else {}
        run = flame.run(condition(method, 2, eval={"held_out": 0.2}, **sizes), runs=tmp_path)
    results = flame.open_runs(tmp_path)
    for options in ({}, {"target": 0, "versus": "fedavg", "speedup": True}):
        table = results.table(metrics=["traffic", "uplink", "down_bytes"], **options)
        blanks = {row[0]: row[-3:] == ["-"] * 3 for row in table.cells()[1:]}
        assert blanks == {"centralized": True, "fedavg": False, "local_only": True}
        assert "no traffic is shown" in str(table.notes)
    with_bytes = results.curves(["baseline"]).drop_nulls("bytes")
    assert {*with_bytes["baseline"]} == {"fedavg"}
    for axes in ({"x": "traffic", "y": "score"}, {"y": "uplink"}):
        labels = results.plot(**axes).figure.axes[0].get_legend_handles_labels()[1]
        assert [label.split()[0] for label in labels] == ["FedAvg"]
    assert run.curve()["traffic"].is_null().all()
    cells = compared(run.path).targets(0)["rows"][0]["cells"]
    assert [cell == "-" for cell in cells] == [False, False, True]
    with pytest.raises(ConfigError, match="no traffic is shown"):
        flame.open_runs(run.path).plot(x="bytes")
    names = {path.stem for path in plot_run(LearningRun(RunDir(run.path)), tmp_path / "figures")}
    assert {name for name in names if name.startswith(("e1", "e3", "e4"))} == {"e1-score"}


def test_the_names_of_own_algorithms_tell_them_apart(runs):
    assert flame.open_runs([run.path for run in runs]).differing == []


@pytest.mark.parametrize("beside", ["time", "score"])
def test_passes_count_until_the_target(runs, beside):
    frame = flame.open_runs(runs[1].path).table(0, [beside, "passes"]).frame
    assert frame["passes_to_target_mean"].item() == runs[1].curve()["passes"][0]
