"""The page shows every run of a comparison, with the means and the notes of `flame table`."""

import pytest
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.launch.run import RunJob
from tests.portal.browsing import needs_chromium
from tests.results.forecasting import Declared
from tests.results.scheduled import scheduled_study

pytestmark = [pytest.mark.slow, needs_chromium]
SMALL = {"clients": 2, "buffer_size": 2, "concurrency": 2, "stop": {"rounds": 2}}


def saved(runs, folder):
    file = folder / "page.html"
    done = CliRunner().invoke(app, ["portal", "save", *map(str, runs), "--out", str(file)])
    assert done.exit_code == 0, done.output
    return file


def test_the_table_has_each_of_six_runs_in_one_unit(reader, tmp_path):
    seconds = (5, 10, 20, 40, 80, 160)
    conditions = [
        flame.Condition(baseline="fedavg", method={"steps": 1}, delays={"values": [each]}, **SMALL)
        for each in seconds
    ]
    runs = [flame.run(condition, runs=tmp_path).path for condition in conditions]
    reader.open(saved(runs, tmp_path), "#runs=" + ",".join(run.name for run in runs))
    reader.page.wait_for_selector("#targets tbody tr")
    head, *rows = (line.split("\t") for line in reader.text("#results table").splitlines())
    assert [row[head.index("time")] for row in rows] == [f"{2 * each} s" for each in seconds]
    assert all("delays.values" in row[0] for row in rows)


def test_the_list_has_the_held_out_score_of_personal_models(reader, tmp_path):
    settings = SMALL | {"task": "toy", "baseline": "local_only", "eval": {"held_out": 0.25}}
    conditions = (flame.Condition(method={"lr": lr}, **settings) for lr in (0.001, 0.1))
    runs = [flame.run(condition, runs=tmp_path) for condition in conditions]
    own = [f"{run.curve()['held_out'][-1]:.3f}" for run in runs]
    file = saved([run.path for run in runs], tmp_path)
    for place, chart in ((runs[0].path.name, "#score"), ("all", "#newest")):
        reader.open(file, f"#runs={place}")
        reader.page.wait_for_selector(f"{chart} .values >> text={float(own[0])}")
        assert reader.text(f"{chart} figcaption b").lower().startswith("held-out accuracy")
    assert f"with held-out accuracy {max(own)}" in reader.text(".best")
    assert all(each in reader.text("#index table") for each in own)


def test_the_columns_of_fine_tuning_and_of_unseen_clients_are_the_tables(reader, tmp_path):
    settings = SMALL | {"baseline": "fedavg", "eval": {"held_out": 0.25, "unseen": 2}}
    for more in ({}, {"fine_tune": {"epochs": 1}}):
        flame.run(flame.Condition(**settings, **more), flame.World(pool=0), runs=tmp_path)
    table = flame.open_runs(tmp_path).table()
    reader.open(saved([tmp_path], tmp_path))
    reader.page.wait_for_selector("#targets tbody tr")
    head, *rows = (line.strip().split("\t") for line in reader.text("#results table").splitlines())
    assert head[:4] == table.cells()[0][-4:]
    assert head[1].startswith("unseen")
    shown = sorted([*map(float, row[1:5])] for row in rows)
    wanted = sorted(table.frame.select("^.*_mean$").rows())
    assert shown == [pytest.approx(row, abs=6e-3) for row in wanted]
    assert reader.text("#score figcaption b").lower().startswith(head[0])


def test_it_notes_that_personal_models_are_not_scored(reader, tmp_path):
    run = flame.run(flame.Condition(baseline="ditto", **SMALL), runs=tmp_path)
    reader.open(saved([run.path], tmp_path))
    reader.page.wait_for_selector(".table-notes")
    notes = reader.page.locator(".table-notes p").all_inner_texts()
    assert notes == flame.open_runs(run).table().notes
    assert "of the server's model" in notes[-1]


def test_the_list_names_the_winners_and_leaves_a_sweeps_seed_out(reader, tmp_path, monkeypatch):
    monkeypatch.setenv("FLAME_CORES", "1")
    folder, tune = tmp_path / "runs", {"grid": {"method.lr": [0.001, 0.1]}}
    results = flame.experiment(
        "fedavg", seeds=[1], tune=tune, task=Declared(), runs=folder, **SMALL
    )
    swept = flame.Condition(baseline="fedavg", method={"lr": 0.1}, seed=5, task=Declared(), **SMALL)
    RunJob(swept, runs=folder, for_sweep=True).make()
    file, error = saved(sorted(folder.glob("*_sim")), tmp_path), results.finals()["score"][0]
    reader.open(file, "#runs=all")
    assert f"fedavg: method.lr=0.1 with {error:.3f} (1 seed" in reader.text(".winners")
    assert "sweep" in (note := flame.open_runs(folder).table().notes[0])
    assert note in reader.text("#index")
    assert "Best of" not in reader.text("#index")
    reader.page.wait_for_selector("#newest")
    assert "server's model" not in reader.text("#newest")

    reader.open(file, f"#runs={results.paths[0].name}&target={error + 1e-6}")
    reader.page.wait_for_selector("#targets tbody tr")
    assert "mae of at most" in reader.text("#targets")
    assert reader.text("#targets tbody td >> nth=1") == "2"  # rounds


def test_the_list_leads_to_the_runs_of_former_winners(reader, tmp_path, monkeypatch):
    monkeypatch.setenv("FLAME_CORES", "1")
    settings = {"seeds": [1], "runs": tmp_path, "eval": {"validation": 0.2}, **SMALL}
    former, _ = (
        flame.experiment("fedavg", tune={"grid": {"method.lr": [lr]}}, **settings)
        for lr in (0.01, 0.1)
    )
    reader.open(saved(sorted(tmp_path.glob("*_sim")), tmp_path), "#runs=all")
    assert reader.text("#index tbody").count("former winner") == 1
    reader.page.click("text=1 run of former winners")
    assert former.paths[0].name in reader.page.url


def test_a_run_that_the_guard_has_ended_is_stalled(reader, tmp_path):
    stop = {"rounds": 9, "stall": {"window_s": 1}}
    settings = SMALL | {"method": {"lr": 1e-9}, "delays": {"values": [1]}, "stop": stop}
    run = flame.run(flame.Condition(baseline="fedavg", **settings), runs=tmp_path).path
    reader.open(saved([run], tmp_path), f"#runs={run.name}&target=0.99")
    reader.page.wait_for_selector("#targets tbody tr")
    assert reader.text("#targets tbody tr >> td >> nth=1") == "stalled"
    assert "stall" in reader.text(".table-notes")


def test_a_run_that_its_rule_has_ended_is_stopped(reader, tmp_path):
    rule = {"type": "saturation", "warm_up": 0, "patience": 1, "horizon": 1, "stall": 1}
    settings = SMALL | {"stop": {"rounds": 9, "rule": rule}}
    run = flame.run(flame.Condition(baseline="fedavg", **settings), runs=tmp_path).path
    reader.open(saved([run], tmp_path), f"#runs={run.name}&target=0.99")
    reader.page.wait_for_selector("#targets tbody tr")
    assert reader.text("#targets tbody tr >> td >> nth=1") == "stopped"


def test_a_scheduler_is_named_without_a_size_of_its_rounds(reader, tmp_path):
    paths = scheduled_study(tmp_path).paths
    reader.open(saved(paths, tmp_path), "#runs=" + ",".join(path.name for path in paths))
    reader.page.wait_for_selector("#targets tbody tr")
    assert reader.text("#targets table").count("=") == 1
    assert "clients_per_round=2" in reader.text("#targets")


def test_beside_personal_models_all_costs_are_those_of_the_table(reader, tmp_path, monkeypatch):
    monkeypatch.setenv("FLAME_CORES", "1")
    settings = {
        "eval": {"held_out": 0.3},
        "partition": {"type": "dirichlet", "alpha": 0.1},
        **SMALL,
    }
    results = flame.experiment(["fedavg", "ditto"], seeds=[1], runs=tmp_path, **settings)
    shared = results.where(baseline="fedavg")
    target = shared.curves().select("score", "held_out").mean_horizontal().max()
    rounds = results.finals(target)["rounds_to_target"].to_list()
    assert rounds[0] != shared.finals(target)["rounds_to_target"][0]
    names = ",".join(path.name for path in results.paths)
    reader.open(saved(results.paths, tmp_path), f"#runs={names}&target={target}")
    reader.page.wait_for_selector("#targets tbody tr")
    assert "held-out accuracy of at least" in reader.text("#targets")
    shown = [reader.text(f"#targets tbody tr >> nth={row} >> td >> nth=1") for row in (0, 1)]
    assert [None if cell == "never" else float(cell) for cell in shown] == rounds
