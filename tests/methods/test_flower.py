"""The client in examples/flower trains like flame's own FedAvg, simulated and for real."""

import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from time import perf_counter
from typing import Any

import pytest
from torch import nn

import flame
from flame.errors import ConfigError
from flame.user_code.importer import import_current
from tests.refusals import assert_refused

EXAMPLE = Path(__file__).parents[2] / "examples" / "flower"
ALL = 1500
CONFIG = {"lr": 0.5, "local-epochs": 2, "batch-size": ALL}


@pytest.fixture
def app(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """The module `client_app` of the example, in the current folder."""
    for file in EXAMPLE.glob("*.py"):
        (tmp_path / file.name).write_text(file.read_text())
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(EXAMPLE.parents[1]))
    # flame can't tell what a module runs that was imported as its file was written, so it would
    # import it again, without the tests' patches.
    import_current(["client_app"])
    yield import_module("client_app")
    for name in ("client_app", "compare"):
        monkeypatch.delitem(sys.modules, name, raising=False)


def curve(app: Any, method: Any) -> tuple[list[float], list[float]]:
    """Return the losses and scores of three rounds."""
    condition = flame.Condition(
        task=app.Digits(),
        method=method,
        clients=2,
        buffer_size=2,
        concurrency=2,
        stop={"rounds": 3},
    )
    found = flame.run(condition).curve()
    return found["loss"].to_list(), found["score"].to_list()


class Normed(nn.Sequential):
    def __init__(self) -> None:
        super().__init__(nn.Linear(64, 32), nn.BatchNorm1d(32), nn.ReLU(), nn.Linear(32, 10))


@pytest.mark.slow
@pytest.mark.parametrize("net", [None, Normed], ids=["plain", "batch norm"])
def test_the_learning_curve_is_that_of_fedavg(
    app: Any, net: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The only batch has all samples, so their order doesn't matter."""
    if net is not None:
        monkeypatch.setattr(app, "Net", net)
    monkeypatch.setattr(
        app.Digits, "clients", lambda self, count: [range(i, ALL, count) for i in range(count)]
    )
    losses, scores = curve(app, flame.LocalSgd(lr=0.5, epochs=2, batch_size=ALL))
    found, found_scores = curve(app, app.Quickstart(config=CONFIG))
    assert found == pytest.approx(losses, rel=1e-5)
    assert found_scores == scores
    assert losses[-1] < losses[0]


@pytest.mark.slow
@pytest.mark.real
def test_the_pair_of_the_page_is_exact(app: Any) -> None:
    pair = flame.pair(import_module("compare").condition, wait=False)
    assert pair.failed == [], pair.explain()
    assert pair.report.of("L1").verdict == "PASS"


@pytest.mark.slow
def test_a_client_with_another_model_is_refused(app: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(app.FlowerClient, "get_parameters", lambda self, config: [])
    with pytest.raises(ConfigError, match=r"returned 0 arrays, but the model of the task has 4"):
        curve(app, app.Quickstart(config=CONFIG))


@pytest.mark.slow_except("False")
@pytest.mark.parametrize("reads_rows", [False, True])
def test_a_client_that_ignores_its_rows_is_warned_of(app, monkeypatch, recwarn, reads_rows):
    def with_rows(context):
        x, y = app.load_samples()
        rows = context.node_config["rows"].copy()
        loader = app.DataLoader(app.TensorDataset(x[rows], y[rows]), batch_size=ALL)
        return app.FlowerClient(app.Net(), loader, context.run_config)

    if reads_rows:
        monkeypatch.setattr(app, "client_fn", with_rows)
    sizes = {"clients": 2, "buffer_size": 2, "stop": {"rounds": 1}}
    sizes |= {"task": app.Digits(), "method": app.Quickstart(config=CONFIG)}
    flame.run(flame.Condition(partition="shards", **sizes))
    said = " ".join(str(each.message) for each in recwarn)
    assert ("`partition: shards` has no effect" in said) is not reads_rows
    held_out = flame.Condition(eval={"held_out": 0.2}, **sizes)
    if reads_rows:
        assert flame.run(held_out).commits == 1
    else:
        assert_refused(lambda: flame.run(held_out), "`eval.held_out` keeps aside")


@pytest.mark.slow
def test_the_numbers_that_a_client_reports_are_in_the_curve(app, monkeypatch):
    fit, reported = app.FlowerClient.fit, {"epsilon": 3.25, "train_accuracy": 0.5}

    def reporting(self, parameters, config):
        return *fit(self, parameters, config)[:2], reported | {"fit_time": perf_counter()}

    monkeypatch.setattr(app.FlowerClient, "fit", reporting)
    sizes = {"clients": 2, "buffer_size": 2, "stop": {"rounds": 1}}
    with pytest.warns(UserWarning, match="`fit_time` isn't recorded") as said:
        run = flame.run(
            flame.Condition(task=app.Digits(), method=app.Quickstart(config=CONFIG), **sizes)
        )
    assert run.curve().select("train_epsilon", "train_accuracy").row(-1) == (3.25, 0.5)
    assert not any("can't be repeated" in str(each.message) for each in said)
