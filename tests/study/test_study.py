"""A study is tuned cleanly, and is the same from a file and from Python."""

import json
import warnings
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

import flame
from flame.analysis.comparison import comparison
from flame.analysis.costs.learning_efficiency import costs_to
from flame.analysis.tuning.best_settings import Standing, ranks
from flame.cli import app
from flame.config.experiments import load
from flame.errors import ComparisonWarning
from flame.figures.script_plots import runs_by_name
from flame.launch.preflight import findings
from flame.system.warning import heard_by, kind_of, tell, warn_user
from tests.refusals import assert_refused

SHARED = {
    "clients": 4,
    "buffer_size": 2,
    "concurrency": 2,
    "eval": {"validation": 0.3},
    "stop": {"rounds": 3},
}
RATES = {"grid": {"method.lr": [0.001, 0.1]}}


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAME_CORES", "1")


def study(algorithms="fedavg", **more):
    return flame.experiment(
        algorithms, **{**SHARED, "seeds": [1], "tune": RATES, "run_set": "main", **more}
    )


def write(**more):
    main = {**SHARED, "baselines": ["fedavg"], "seeds": [1], "tune": RATES, **more}
    Path("experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"main": main}}))


def command(*words):
    done = CliRunner().invoke(app, words, env={"COLUMNS": "300"})
    assert done.exit_code == 0, done.output
    return done.output


def test_python_keeps_all_runs_of_the_file_and_pool_0_is_one_process(caplog, monkeypatch):
    monkeypatch.setattr(findings, "room_for_runs", lambda *_: 2)
    monkeypatch.setattr(findings, "is_sooner_here", lambda *_: False)
    pairs = [{"lr": 0.3, "epochs": 1}, {"lr": 0.1, "epochs": 3}]
    settings = {"method": {"batch_size": 32}, "tune": {"grid": {"method": pairs}}}
    write(**settings)
    command("run", "main", "--pool", "0")
    assert study(**settings).finals()["method.batch_size"].to_list() == [32]
    assert "kept 3 of 3 runs" in caplog.text
    launchers = Path("runs").glob("*/launcher.json")
    assert len({json.loads(file.read_text())["pid"] for file in launchers}) == 1


@pytest.mark.slow
@pytest.mark.parametrize("own", [{"clients": 12}, {"buffer_size": 3, "concurrency": 3}])
def test_the_command_runs_baselines_that_its_table_keeps_apart(own):
    main = {
        **SHARED,
        "baselines": ["fedavg", "fedprox"],
        "seeds": [1],
        "override": {"fedprox": own},
    }
    Path("experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"main": main}}))
    field = next(iter(own))
    assert f"`{field}` differs between the baselines" in command("run", "main")
    assert len(flame.open_runs("runs").table().frame) == 2


@pytest.mark.slow
def test_a_baseline_of_a_file_may_have_the_name_of_unnamed_ones():
    write(baselines=["custom"])
    with Path("experiments.yaml").open("a") as file:
        file.write("baselines: {custom: {method: fedavg}}")
    assert "best of custom: method.lr=0.1" in command("run", "main")


@pytest.mark.slow
def test_python_warns_of_an_unfair_comparison():
    with pytest.warns(ComparisonWarning, match="`clients` differs between the baselines"):
        assert len(study(["fedavg", {"baseline": "fedavg", "clients": 5}], tune=None)) == 2


@pytest.mark.parametrize(
    ("stop", "more", "metric"),
    [
        ({"target": {"at_least": 0.8}}, {}, "validation_score"),
        ({"target": {"metric": "loss", "at_most": 0.1}}, {}, "validation_loss"),
        ({"target": {"metric": "mcc", "at_least": 0.8}}, {}, None),
        ({"target": {"at_least": 0.8}}, {"baselines": ["ditto"]}, None),
        ({"target": {"metric": "validation_loss", "at_most": 0.1}}, {}, "validation_loss"),
        ({"stall": {"window_s": 1}}, {}, None),
    ],
)
def test_no_test_row_ends_a_tuning_run_that_has_validation_rows(stop, more, metric):
    write(stop={"rounds": 3, **stop}, **more)
    rules = load().searches("main")[0].trials[0][1].stop
    assert (rules.target and rules.target.metric, rules.stall) == (metric, None)
    write(stop={"rounds": 3, **stop}, **more, eval={})
    rules = load().searches("main")[0].trials[0][1].stop  # it keeps a tenth aside
    assert (rules.target and rules.target.metric, rules.stall) == (metric, None)


@pytest.mark.slow
def test_the_winner_has_the_target_as_it_was_written():
    results = study(stop={"rounds": 3, "target": {"at_least": 0.5, "window": 1}})
    assert results.finals()["stop.target.metric"].to_list() == [None]
    trials = flame.open_runs(run_set="main-tuning").finals().sort("validation_score")
    assert trials["verdict"].to_list() == ["CONVERGED"] * 2
    assert flame.open_runs().tuned().frame["chosen"].to_list() == [trials["method.lr"][-1]]


def test_cost_then_score_then_loss_decide():
    arms = [Standing(None, -0.9, 0.1), Standing(2, -0.7, 0.6), Standing(2, -0.7, 0.5)]
    arms += [Standing(), Standing(2, -0.8, 0.9), Standing(1, -0.1, None)]
    assert ranks([{1: each} for each in arms]) == [5, 4, 2, 1, 0]


def test_the_finalists_of_a_wide_sweep_meet_on_all_their_seeds():
    errors = [{1: 0.1, 2: 0.9}, {1: 0.3, 2: 0.3}, {1: 0.2}]
    arms = [{seed: Standing(error=error) for seed, error in arm.items()} for arm in errors]
    assert ranks(arms) == [1, 0, 2]


@pytest.mark.slow
def test_the_loss_breaks_a_tie():
    results = study(tune={"grid": {"method.lr": [1e-6, 2e-6]}})
    assert flame.open_runs(run_set="main-tuning").finals()["validation_score"].n_unique() == 1
    assert results.finals()["method.lr"].to_list() == [2e-6]


class Brittle(flame.FedAvg):
    breaks_at: int = 0

    def work(self, task, given):
        assert self.lr < 1 or given.version < self.breaks_at, "too steep"
        return super().work(task, given)


@pytest.mark.slow
@pytest.mark.parametrize("version", [0, pytest.param(6, marks=pytest.mark.slow)])
def test_a_point_that_crashes_is_named_and_loses_unless_all_do(version):
    def tuned(rates):
        return study(
            Brittle(breaks_at=version), tune={"grid": {"method.lr": rates}}, stop={"rounds": 7}
        )

    for _ in range(2):
        with pytest.warns(ComparisonWarning, match="`method.lr=2.0` has crashed.*too steep"):
            assert tuned([2.0, 0.1]).finals()["method.lr"].to_list() == [0.1]
    assert_refused(lambda: tuned([2.0, 3.0]), "too steep")


@pytest.mark.slow
def test_a_grid_that_overwrites_an_ablation_is_named():
    both = [{"baseline": f"mu is {mu}", "method": flame.FedProx(mu=mu)} for mu in (0, 1)]
    with pytest.warns(ComparisonWarning, match="`mu is 0` and `mu is 1` the same algorithm"):
        study(both, tune={"grid": {"method.mu": [0.1]}})


@pytest.mark.slow
def test_a_grid_is_no_result_and_its_sweep_names_the_winner():
    write(tune={"grid": {"method.epochs": [1, 3]}, "by": "time", "target": 0.5})
    assert "best of fedavg: method.epochs=1" in command("sweep", "main-tuning")
    assert_refused(flame.open_runs, "tuning runs are no results")
    assert "best of fedavg: method.epochs=1" in command("run", "main")


@pytest.mark.slow
def test_another_eval_replaces_a_winner_and_calls_with_one_seed_add_up():
    study(eval={"validation": 0.2})
    for seed in (1, 2):
        study(seeds=[seed])
    table = flame.open_runs().table()
    assert table.cells()[0] == ["baseline", "seeds", "accuracy", "loss"]
    assert table.frame["seeds"].to_list() == [2]
    assert "1 of former winners of the tuning; to see one" in table.notes[0]


@pytest.mark.slow
@pytest.mark.parametrize("override", [{}, {"ditto": {"method.lr": None}}])
def test_a_stop_rule_with_personal_models_is_refused_before_the_grid(override):
    assert_refused(
        lambda: study(
            ["fedavg", "ditto"],
            eval={"validation": 0.2, "held_out": 0.2},
            stop={"rounds": 3, "rule": {"type": "saturation", "warm_up": 0, "patience": 2}},
            tune=RATES | {"override": override},
        ),
        "ditto: `stop.rule`",
        "`stop.rule_reads`",
    )
    assert not [*Path("runs").glob("*/condition.json")]


def test_a_target_is_one_of_personal_models():
    results = study(
        "ditto", tune=None, eval={"held_out": 0.3}, partition={"type": "dirichlet", "alpha": 0.1}
    )
    curve = results.curves()
    target = curve["held_out"].max()
    assert target > curve["score"].max()
    time = curve.filter(held_out=target)["time"][0]
    assert results.table(target, "time").frame["time_to_target_mean"][0] == time
    assert results.finals(target)["time_to_target"][0] == time
    arms = runs_by_name(["runs"])
    row = comparison(arms, [target]).row(0, named=True)
    assert (row[f"reached_{target:g}"], row[f"time_s_to_{target:g}"]) == (1, time)
    assert (row["targets_of"], row["held_out"]) == ("held_out", curve["held_out"][-1])
    assert costs_to(arms["ditto"][0], target, "held_out")["time_s"] == time


def test_settings_go_across_with_the_best_in_bold():
    means = {}
    for alpha, names, lr in ((10.0, ["fedavg", "fedprox"], 0.1), (0.5, ["fedavg"], 0.2)):
        tune = {"grid": {"method.lr": [lr]}}
        results = study(names, tune=tune, partition={"type": "dirichlet", "alpha": alpha})
        means[alpha] = results.finals()["loss"].to_list()
    table = flame.open_runs().table(metrics="loss", columns="partition.alpha")
    assert table.cells()[0] == ["baseline", "seeds", "alpha=0.5 loss", "alpha=10.0 loss"]
    assert table.frame["alpha=10.0 loss_mean"].to_list() == means[10.0]
    assert table.frame["alpha=0.5 loss_mean"].to_list() == [*means[0.5], None]
    assert "fedavg (partition.alpha=0.5) method.lr=0.2" in " ".join(table.notes)
    best = means[10.0].index(min(means[10.0]))
    rows = table.markdown().splitlines()[2:4]
    assert ["**" in row.split("|")[-2] for row in rows] == [best == 0, best == 1]
    latex = command(
        "table", "--columns", "partition.alpha", "--metrics", "loss", "--format", "latex"
    )
    assert (latex.count(r"\textbf"), latex.count(r"\multicolumn{2}{c}{loss}")) == (2, 1)
    chosen = flame.open_runs().tuned().frame["partition.alpha", "chosen"].rows()
    assert chosen == [(0.5, 0.2), (10.0, 0.1), (10.0, 0.1)]


def test_a_study_gives_each_kind_of_warning_once():
    texts = ["`fc.1` has 40 % zeros", "`fc.1` has 2.5 % zeros", "`fc.2` has 40 % zeros"]
    with warnings.catch_warnings(record=True, action="always") as caught, heard_by(tell, kind_of):
        for text in texts:
            warn_user(text)
    assert [str(each.message) for each in caught] == texts[::2]
