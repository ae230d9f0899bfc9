"""Tables of baselines beside their variants with a system model, as in a paper on encryption."""

import pytest
from typer.testing import CliRunner

import flame
from flame.analysis.paired_differences import SpeedUp
from flame.cli import app
from flame.errors import ConfigError

EXPERIMENTS = """
baselines:
  fedavg_slow: {extends: fedavg}
  fedbuff_slow: {extends: fedbuff, method: {lr: 0.11}}
run_sets:
  main:
    task: toy
    clients: 4
    clients_per_round: 2
    delays: {values: [0.1]}
    stop: {rounds: 2}
    baselines: [fedavg, fedavg_slow, fedbuff, fedbuff_slow]
    override:
      fedavg_slow: &slow
        system_model: {type: "flame.examples.tiers.encryption:Ckks"}
        stop: {rounds: 2, target: {at_least: 0.1, window: 2}}
      fedbuff_slow: *slow
    seeds: [1]
"""


def command(words):
    done = CliRunner().invoke(app, words, env={"COLUMNS": "300"})
    assert done.exit_code == 0, done.output
    return done.output


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("variants")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        (folder / "experiments.yaml").write_text(EXPERIMENTS)
        command("run main --yes --force")
    return folder / "runs"


@pytest.mark.parametrize("setting", ["system_model", "stop.target"])
def test_a_setting_with_parts_is_not_null(runs, setting):
    results = flame.open_runs(runs)
    assert [*results.where({setting: None}).finals()["baseline"]] == ["fedavg", "fedbuff"]
    _, *rows = results.table(metrics="score", columns=setting).cells()
    is_plain = {row[0]: (row[-2] != "-", row[-1] == "-") for row in rows}
    assert is_plain == {name: ("slow" not in name,) * 2 for name in results.finals()["baseline"]}


def test_each_variant_is_compared_with_its_own_baseline(runs):
    results = flame.open_runs(runs)
    table = results.table(
        metrics="time", versus={"system_model": None}, labels={"fedavg_slow": "Slow"}
    )
    times = [*results.finals()["time"]]
    expected = [None, times[1] - times[0], None, times[3] - times[2]]
    assert [*table.frame["time_diff"]] == pytest.approx(expected)
    assert any(note.startswith("the reference of Slow is `fedavg`") for note in table.notes)


@pytest.mark.slow
def test_the_same_policies_make_no_reference_of_a_row_with_other_data(tmp_path):
    def run(run_set, clients, lr, **more):
        method, stop = {"type": "fedavg", "lr": lr}, {"rounds": 1}
        given = {"clients": clients, "clients_per_round": 2, "method": method, "stop": stop}
        flame.run(flame.Condition(task="toy", **given, **more), run_set=run_set, runs=tmp_path)

    run("a", 4, 0.1)
    run("b", 6, 0.3)
    run("c", 4, 0.3, system_model={"type": "flame.examples.tiers.encryption:Ckks"})
    frame = flame.open_runs(tmp_path).table(metrics="loss", versus={"system_model": None}).frame
    losses = flame.open_runs(tmp_path).finals()["loss"]
    assert frame["loss_diff"][2] == pytest.approx(losses[2] - losses[0])
    run("d", 4, 0.2)
    with pytest.raises(ConfigError, match="no single reference"):
        flame.open_runs(tmp_path).table(versus={"system_model": None})


@pytest.mark.slow
def test_a_list_of_rules_leaves_their_settings_to_the_rows(tmp_path):
    for most in (2, 3):
        for first in ([], [{"type": "variance", "threshold": 1e9}]):
            commit = [*first, {"type": "cap", "max": most}]
            given = {"task": "toy", "clients": 4, "commit": commit, "stop": {"rounds": 1}}
            flame.run(flame.Condition(baseline="fwdllm", **given), runs=tmp_path)
    results = flame.open_runs(tmp_path)
    assert [*results.table(columns="commit").frame["commit.cap.max"]] == [2, 3]
    notes = results.table(versus={"commit": ["cap"]}).notes
    assert any(note.endswith("max=3 is `fwdllm` with commit.cap.max=3") for note in notes)


def test_labels_rename_and_hide_the_columns_of_settings(runs):
    labels = "baseline=method,system_model=,stop=,seeds=n,fedavg=FedAvg, seeds=1"
    printed = command(["table", str(runs), "--metrics", "score", "--labels", labels])
    titles, first = (line.split() for line in printed.splitlines()[:2])
    assert (titles, first[:3]) == (["method", "n", "accuracy"], ["FedAvg,", "seeds=1", "1"])
    assert "system_model.type" in flame.open_runs(runs).table(labels={"system_model": ""}).frame


def test_a_reference_that_is_named_twice_is_pointed_out(runs):
    assert "twice" in command(["table", str(runs), "--versus", "fedavg", "--versus", "fedbuff"])


def test_a_large_slowdown_keeps_its_digits():
    assert SpeedUp(1 / 34, low=1 / 39, high=1 / 30).text("-") == "0.0294× (0.0256, 0.0333)"
