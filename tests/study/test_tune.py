"""`tune`: an experiment chooses its settings on seeds of their own, and reports the winners."""

import csv
import io
import signal
import subprocess
import sys
from pathlib import Path
from statistics import fmean

import pytest
import yaml
from typer.testing import CliRunner

import flame
from flame.analysis.finished_runs import own
from flame.cli import app
from flame.config.experiments import load
from flame.config.layers import Patch
from flame.launch.folder.leftover_processes import trace
from flame.store.rundir import RunDir
from flame.testbed.forecast_report import conditions_of
from tests.portal.asking import listed
from tests.refusals import assert_refused
from tests.waiting import COMMAND_S, wait_until

SHARED = {
    "clients": 6,
    "buffer_size": 3,
    "concurrency": 3,
    "eval": {"validation": 0.3},
    "stop": {"rounds": 6},
}
RATES = [0.001, 0.03, 0.3]


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(tune, **more):
    main = {**SHARED, "baselines": ["fedavg"], "seeds": [1, 2], "tune": tune, **more}
    Path("experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"main": main}}))


def command(*words, exit_code=0):
    done = CliRunner().invoke(app, words, env={"COLUMNS": "300"})
    assert done.exit_code == exit_code, done.output
    return done


def rows(*words):
    return [*csv.DictReader(io.StringIO(command("table", "--format", "csv", *words).stdout))]


def folders(pattern="*"):
    return sorted(file.parent for file in Path("runs").glob(f"{pattern}/condition.json"))


def plain_curve(lr, seed):
    condition = flame.Condition(
        baseline="fedavg", method={"lr": lr, "epochs": 2}, seed=seed, **SHARED
    )
    return flame.run(condition, runs="plain").curve()


def plain_winner(by, target):
    """Choose as a user would by hand."""
    curves = {lr: plain_curve(lr, 0) for lr in RATES}
    last = {lr: curve["validation_score"][-1] for lr, curve in curves.items()}
    if by == "score":
        return max(last, key=last.get)
    reached = {lr: each.filter(each["validation_score"] >= target) for lr, each in curves.items()}
    return min((each[by][0], -last[lr], lr) for lr, each in reached.items() if each.height)[2]


@pytest.mark.slow
@pytest.mark.parametrize("by", [pytest.param("score", marks=pytest.mark.slow), "time"])
def test_winner_and_table_are_those_of_a_plain_loop(by):
    write({"grid": {"method.lr": RATES}, "by": by, "target": 0.85}, method={"epochs": 2})
    printed = command("run", "main").stdout
    lr = plain_winner(by, 0.85)
    assert lr == {"score": 0.03, "time": 0.3}[by]
    score = fmean(plain_curve(lr, seed)["score"][-1] for seed in (1, 2))
    [row] = rows()
    assert (row["seeds"], float(row["score_mean"])) == ("2", score)
    assert f"{score:.3f}" in printed
    assert f"on seed 0: fedavg method.lr={lr}" in printed
    assert "test set" not in printed
    assert rows("--tuned") == [
        {
            "baseline": "fedavg",
            "setting": "method.lr",
            "chosen": str(lr),
            "tried": "0.001, 0.03, 0.3",
        }
    ]
    assert len(flame.open_runs("runs")) == 2
    assert {each.method.lr for _, each in conditions_of("main", None, None, None, [])} == {lr}
    portal = listed(*folders())
    assert [each["is_tuning"] for each in portal["runs"]] == [True] * 3 + [False] * 2
    assert portal["arms"][-1]["winner"] == f"method.lr={lr}"
    assert len(rows("--run-set", "main-tuning")) == 3

    # No rate stays at 0.85 for two evaluations.
    tune = {"grid": {"method.lr": RATES}, "by": "time", "target": 0.85, "window": 2}
    write(tune, method={"epochs": 2})
    assert "method.lr=0.03, by validation accuracy" in command("run", "main", "--dry-run").stderr


@pytest.mark.slow
def test_a_grown_grid_computes_only_new_points_and_its_winner_replaces_the_former():
    write({"grid": {"method.lr": [3.0, 10.0]}})
    assert "on the edge" not in command("run", "main").stdout  # as either of two values is
    [former], before = rows(), folders()
    write({"grid": {"method.lr": [0.1, 3.0, 10.0]}})
    assert own(Path("runs"), "main", load()).runs == {}
    assert "2 done, 0 to resume, 1 to start" in command("run", "main").stderr
    assert len(folders()) == len(before) + 1 + 2
    [row] = rows()
    assert row["method.lr"] == "0.1"
    assert "2 of former winners" in command("table").stdout
    assert {run.condition.method.lr for run in own(Path("runs"), "main", load()).runs.values()} == {
        0.1
    }
    command("export", "curve", *map(str, folders("*_main_*")), "--out", "curves")
    assert rows("curves") == [row]

    write({"grid": {"method.lr": [3.0, 10.0]}})
    assert "2 done, 0 to resume, 0 to start" in command("run", "main").stderr
    assert [row["score_mean"] for row in rows()] == [former["score_mean"]]


@pytest.mark.slow
def test_it_says_that_it_had_only_the_test_set_and_that_no_point_reached_the_target():
    write(
        {"grid": {"method.lr": [0.001, 0.1]}, "by": "traffic", "target": 1.5},
        eval={"validation": 0},
    )
    command("run", "main", "--seeds", "1")
    notes = " ".join(flame.open_runs("runs").table().notes)
    assert "chosen on the test set" in notes
    assert "fedavg: no point reached accuracy 1.5" in notes
    assert "tuned by accuracy on seed 0: fedavg method.lr=0.1" in notes


@pytest.mark.slow
def test_figures_tune_first_and_draw_the_winners():
    write({"grid": {"method.lr": [0.001, 0.1]}})
    Path("figs.yaml").write_text(
        "arms: {fedavg: {run_set: main}}\nfigures:\n  curve: {family: learning}\n"
        "  grid: {family: sweep, sweep: main-tuning, x: method.lr}\n"
    )
    command("figs", "--yes")
    assert [RunDir(path).condition.method.lr for path in folders("*_main_*")] == [0.1, 0.1]
    assert Path("figures/latest/grid.pdf").is_file()
    assert "method.lr=0.1" in command("plot").stdout


@pytest.mark.slow
def test_a_killed_experiment_goes_on_and_repeats_no_finished_run():
    write({"grid": {"method.lr": RATES}}, stop={"rounds": 30})
    line = [sys.executable, "-m", "flame.cli", "run", "main"]
    for finished in (1, 4):
        process = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_until(lambda n=finished: len([*Path("runs").glob("*/checksums.json")]) >= n, process)
        process.send_signal(signal.SIGKILL)
        process.wait(COMMAND_S)
        wait_until(lambda: not any(trace(path).going for path in folders()))
    command("run", "main")
    runs = [RunDir(path) for path in folders()]
    completed = [run.run_fp for run in runs if run.verdict and run.verdict.verdict == "COMPLETED"]
    assert len(completed) == len(set(completed)) == 5
    command("run", "main", "--runs", "undisturbed")
    assert rows() == rows("--runs", "undisturbed")


def test_an_override_adds_to_the_grid_and_a_flag_takes_a_setting_out_of_it():
    override = {"fedprox": {"method.mu": [0.1, 1]}, "fedbuff": {"method.lr": None}}
    tune = {"grid": {"method.lr": [0.1, 0.2]}, "override": override, "seeds": [0, 7]}
    write(tune, baselines=["fedavg", "fedprox", "fedbuff"])
    fedavg, fedprox = load().searches("main")
    assert [(each.method.lr, each.seed) for _, each in fedavg.trials] == [
        (0.1, 0),
        (0.1, 7),
        (0.2, 0),
        (0.2, 7),
    ]
    assert len(fedprox.trials) == 8
    for flag in ("method.lr=0.5", "method={type: fedprox, lr: 0.5}"):
        [fedprox] = load().searches("main", patches=[Patch.parse(flag)])
        assert {(each.method.lr, each.method.mu) for _, each in fedprox.trials} == {
            (0.5, 0.1),
            (0.5, 1),
        }


GRID = {"grid": {"method.lr": [0.1, 0.2]}}


@pytest.mark.parametrize(
    ("tune", "words"),
    [
        (GRID | {"seeds": [0, 2]}, "seed 2 is in `run_sets.main.tune.seeds`"),
        (GRID | {"seeds": 0}, "tune.seeds` is `0`"),
        (GRID | {"by": "time"}, "needs a score to reach"),
        (GRID | {"by": "tiem", "target": 0.5}, "did you mean `time`"),
        (GRID | {"by": "energy", "target": 0.5}, "needs `hardware`"),
        (GRID | {"window": 0}, "tune.window"),
        (GRID | {"target": "80%"}, "tune.target"),
        (GRID | {"override": {"fedprox": {}}}, "fedprox"),
        (GRID | {"gird": {}}, "did you mean `grid`"),
        ({"grid": {"method.lr": 0.1}}, "list its values"),
        ({"grid": {"method.lr": [0.1, 0.1]}}, "twice"),
        ({"grid": {"method.rate": [0.1]}}, "of run_sets.main.tune"),
        ({"grid": {"seed": [3, 4]}}, "can't be tuned"),
        ({}, "has no `grid`"),
        (None, "run_sets.main.tune"),
    ],
)
def test_a_wrong_section_is_refused_before_anything_runs(tune, words):
    write(tune)
    assert_refused(lambda: load().searches("main"), words)


def test_a_flag_cannot_report_a_tuning_seed():
    write(GRID)
    done = CliRunner().invoke(app, ["run", "main", "--seeds", "0,1"])
    assert "seed 0 is in" in f"{done.output}{done.exception}"
    assert not Path("runs").exists()
