"""`eval.final` scores the last model on all test rows."""

from contextlib import suppress
from pathlib import Path

import pytest

import flame
from flame.store.arms import is_finished
from flame.store.rundir import RunDir
from tests.methods.algorithm.small import X, Y, condition


@pytest.fixture(autouse=True)
def in_an_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def table_of(run):
    return flame.open_runs(run.path).table(metrics=["score", "peak"])


def assert_scores_its_model(run):
    accuracy = (run.model()(X[200:]).argmax(1) == Y[200:]).double().mean().item()
    assert table_of(run).frame["score_mean"][0] == pytest.approx(accuracy)


@pytest.mark.slow
@pytest.mark.parametrize(
    "method", [flame.FedAvg(steps=1), flame.Algorithm(steps=1)], ids=["built-in", "own"]
)
def test_a_run_that_ends_between_evaluations_takes_no_more_time(method):
    timing = {"stop": {"runtime_s": 3.5}, "delays": {"values": [1]}}
    plain, final = (
        flame.run(condition(method, eval={"every": 2, "final": flag}, **timing))
        for flag in (False, True)
    )
    assert_scores_its_model(final)
    assert final.curve()["time"].to_list()[-2:] == pytest.approx([2, 3])
    assert_scores_its_model(plain)
    assert not table_of(plain).notes


class SlowServer(flame.Algorithm):
    def combine(self, server, replies):
        server.charge(seconds=10)
        return super().combine(server, replies)


@pytest.mark.slow
@pytest.mark.parametrize("level", ["full", "commits"])
def test_the_last_model_exists_after_the_servers_work(level):
    settings = {"delays": {"values": [1]}, "eval": {"every": 2, "final": True}}
    run = flame.run(condition(SlowServer(steps=1), **settings), flame.World(level=level))
    assert run.curve()["time"].to_list() == pytest.approx([22, 33])


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["sim", "real"])
def test_a_peak_keeps_to_the_smaller_test_set(kind):
    world = flame.World(kind="real", wait=False, workers=1) if kind == "real" else kind
    plain = flame.run(condition("fedavg", eval={"rows": 7}))
    final = flame.run(condition("fedavg", eval={"rows": 7, "final": True}), world)
    assert_scores_its_model(final)
    assert final.curve()["score"].equals(plain.curve()["score"])
    assert table_of(final).frame["peak_mean"].equals(table_of(plain).frame["peak_mean"])


@pytest.mark.slow
def test_an_extended_run_equals_a_straight_one():
    def curve(seconds, runs):
        timing = {"stop": {"runtime_s": seconds}, "delays": {"values": [1]}}
        wanted = condition(flame.FedAvg(steps=1), eval={"every": 2, "final": True}, **timing)
        return flame.run(wanted, runs=runs, resume=True).curve().select("commits", "time", "loss")

    assert curve(3.5, "extended")["commits"][-1] == 3
    assert curve(5.5, "extended").equals(curve(5.5, "straight"))


@pytest.mark.slow
def test_the_clients_last_scores_are_those_of_the_table():
    scoring = {"every": 2, "rows": 7, "final": True, "held_out": 0.2, "per_client": True}
    for _ in range(2):
        flame.run(condition("fedavg", eval=scoring))
    scores = (results := flame.open_runs()).client_scores()
    assert scores["commits"].to_list() == [3] * 4
    assert scores["score"].mean() == pytest.approx(
        results.table(metrics=["held_out"]).frame["held_out_mean"][0]
    )


class FailsOnce(flame.Algorithm):
    def evaluate(self, server):
        if server.version == 3 and (file := Path("failure")).exists():
            kind = file.read_text()
            file.unlink()
            raise SystemExit if kind == "kill" else OSError("no memory")
        return {}


@pytest.mark.slow_except("kill")
@pytest.mark.parametrize("failure", ["kill", "error"])
def test_a_run_is_finished_only_with_its_last_score(failure):
    wanted = condition(FailsOnce(steps=1), eval={"every": 2, "final": True})
    Path("failure").write_text(failure)
    with suppress(SystemExit):
        assert flame.run(wanted).verdict == "CRASH"
    (path,) = Path("runs").glob("*_sim")
    assert not is_finished(RunDir(path))
    again = flame.run(wanted, resume=True)
    assert again.curve()["commits"].to_list() == [2, 3]
    assert_scores_its_model(again)
