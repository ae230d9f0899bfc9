"""Sweeps and ablations judge personal models by the clients' own scores, and say so."""

import pytest
from typer.testing import CliRunner

import flame
from flame.analysis.run_metrics import LearningRun
from flame.analysis.tuning.sweep_results import swept
from flame.cli import app
from flame.config.experiments import load
from flame.store.rundir import RunDir
from tests.figures.reading import drawn, words

EXPERIMENTS = """
run_sets:
  mine: {task: {type: toy, features: 4, samples: 24}, clients: 4, clients_per_round: 2,
         partition: {type: niid_label, alpha: 0.1}, eval: {held_out: 0.25}, stop: {rounds: 4},
         baselines: [fedavg, local_only], seeds: [1]}
sweeps:
  rates: {run_set: mine, grid: {method.lr: [0.03, 0.3]}}
"""
FIGS = """
arms: {a: {dirs: [%s]}, b: {dirs: [%s]}, c: {dirs: [%s]}, d: {dirs: [%s]}}
figures:
  sweep: {family: sweep, sweep: rates, x: method.lr}
  parts: {family: ablation, parts: [rate, personal], mixed: true}
"""


@pytest.mark.slow
def test_scores_and_their_titles_are_those_of_the_clients(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "experiments.yaml").write_text(EXPERIMENTS)
    assert "sustained held_out" in CliRunner().invoke(app, ["sweep", "rates"]).stdout
    results = flame.open_runs()
    names = (f"runs/{path.name}" for path in results.paths)
    (figs := tmp_path / "figs.yaml").write_text(FIGS % (*names,))
    for name, score in (("sweep", "score (fraction)"), ("parts", "accuracy")):
        picture = drawn(figs, name)
        assert f"sustained held-out {score}" in words(picture.figure)
        assert "the clients' held-out ones" in picture.caption

    table = swept(load(None), "rates", tmp_path / "runs", ["method.lr"], "time_to_peak")
    for name, value in table["run", "value"].rows():
        curve = LearningRun(RunDir(tmp_path / "runs" / name)).curve
        assert value == curve["time_s"][curve["held_out"].arg_max()]


@pytest.mark.slow
def test_a_sweep_says_if_it_lacks_the_clients_scores(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    unscored = EXPERIMENTS.replace("held_out: 0.25", "").replace("local_only", "ditto")
    (tmp_path / "experiments.yaml").write_text(unscored)
    printed = CliRunner().invoke(app, ["sweep", "rates"]).stdout
    assert "scores are of the server's model" in printed


def test_a_table_says_how_few_clients_have_a_personal_score(tmp_path):
    settings = {"clients": 8, "eval": {"held_out": 0.25}, "stop": {"rounds": 2}, "runs": tmp_path}
    settings |= {"task": "toy", "world": flame.World(pool=0), "seeds": [1]}
    few = flame.experiment(["fedavg", "local_only"], clients_per_round=2, **settings)
    trained = few[1].frame("trainer_round")["trainer"].n_unique()
    assert few[1].curve()["held_out_share"].to_list()[-2:] == [2 / 8, trained / 8]
    note = "local_only: held-out scores are only of the clients that have trained, as few as "
    assert f"{note}{100 * trained / 8:g} % at the end, and 25 % at the target" in few.table(0).notes
    assert f"{note}25 % within 1 rounds" in few.table(budget={"rounds": 1}).notes
    assert "have trained" not in str(few.table(metrics=["loss"]))
    every = flame.experiment(["local_only"], clients_per_round=8, **settings)
    assert "have trained" not in str(every.table(0))
