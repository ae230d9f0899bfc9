"""Before a study, flame says which arms have the same settings, and what has replaced theirs."""

from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.config.experiments import load
from flame.config.layers import Patch
from flame.launch.preflight.checks.baseline_fairness import twin_notes

GATE = [{"type": "cap", "max": 2}]
SHARED = {"task": "toy", "clients": 6, "buffer_size": 2, "concurrency": 4, "stop": {"rounds": 1}}
BASELINES = {
    "ours": {"extends": "fluxtune", "commit": [{"type": "cap", "max": 9}]},
    "flat": {"extends": "ours", "rate": "constant"},
    "copy": {"extends": "fluxtune"},
}
REPLACES = " have the same settings, since the experiment replaces their "


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(names, sweeps=None, **settings):
    study = SHARED | settings | {"baselines": names.split(), "seeds": [1]}
    sections = {"baselines": BASELINES, "run_sets": {"study": study}, "sweeps": sweeps}
    Path("experiments.yaml").write_text(yaml.safe_dump(sections))


@pytest.mark.parametrize(
    ("names", "settings", "said"),
    [
        ("fluxtune ours flat", {}, None),
        ("fluxtune copy", {"commit": GATE}, "fluxtune and copy have the same settings"),
        ("fluxtune ours flat", {"commit": GATE}, f"fluxtune and ours{REPLACES}`commit`"),
        (
            "fluxtune ours flat",
            {"commit": GATE, "rate": "felix", "method": {"batch_size": 4}},
            f"fluxtune, ours and flat{REPLACES}`commit` and `rate`",
        ),
        (
            "ours flat",
            {"override": {"ours": {"rate": "constant"}}},
            f"ours and flat{REPLACES}`rate`",
        ),
        ("fluxtune ours", {"method": "fedavg"}, f"fluxtune and ours{REPLACES}`method`"),
    ],
)
def test_twins_are_named_with_the_settings_that_made_them(names, settings, said):
    write(names, **settings)
    baselines = {each.condition.baseline: each for each in load().resolve("study")}
    assert [*twin_notes(baselines)] == ([said] if said else [])


def test_a_flag_counts_as_the_experiments():
    write("ours flat")
    resolved = load().resolve("study", patches=[Patch.parse("rate=felix")])
    assert [*twin_notes(dict(zip("ab", resolved, strict=True)))] == [f"a and b{REPLACES}`rate`"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "end"),
    [("run study", ""), ("run study --verbose", ""), ("sweep rates", " (at rate=felix)")],
)
def test_the_commands_say_it(command, end):
    points = [{"rate": "felix"}, {"server_opt.lr": 0.1}]
    write("ours flat", {"rates": {"run_set": "study", "list": points}}, **{} if end else points[0])
    done = CliRunner().invoke(app, [*command.split(), "--dry-run"])
    assert done.exit_code == 0
    assert f"ours and flat{REPLACES}`rate`{end}" in " ".join(done.output.split())


@pytest.mark.slow
@pytest.mark.filterwarnings("error")
def test_a_script_logs_it_once(caplog):
    flame.experiment(["fluxtune_r1", "fluxtune_r2"], seeds=[1, 2], commit=GATE, **SHARED)
    said = [text for text in caplog.messages if "same settings" in text]
    assert said == [f"fluxtune_r1 and fluxtune_r2{REPLACES}`commit`"]
