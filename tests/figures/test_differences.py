"""Captions name the settings in which arms differ, and a second panel shows another metric."""

import json

import pytest

import flame
from flame.errors import ConfigError
from flame.figures.figure_set import Choice, make
from tests.figures.reading import drawn
from tests.policies.logging_plugins import Once

ARMS = {
    "a": {"baseline": "fedavg"},
    "b": {"baseline": "fedprox"},
    "c": {"baseline": "fedbuff", "concurrency": 6},
    "e": {"baseline": "fedavg", "payload": {"down": Once()}},
    "d": {"baseline": "fedavg", "dropouts": "drop", "record_norms": True},
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("arms")
    (folder / "experiments.yaml").write_text("run_sets: {}")
    for name, fields in ARMS.items():
        shared = {"buffer_size": 3, "concurrency": 3, "stop": {"rounds": 3}}
        flame.run(flame.Condition(**shared | fields), runs=folder / name)
    return folder


def figs(folder, arms, **figure):
    listed = {name: {"dirs": [f"{name}/*_sim"], "label": name} for name in arms}
    file = folder / "figs.yaml"
    file.write_text(
        json.dumps({"arms": listed, "figures": {"one": {"family": "learning"} | figure}})
    )
    return file


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arms", "ending"),
    [
        ("ab", ": Results are of n = 1 seed.\n"),
        ("abc", ". The concurrency is 3 (a, b) or 6 (c).\n"),
        ("ad", ". The setting dropouts is wait (a) or drop (d).\n"),
    ],
    ids=["only_the_baseline", "a_number", "a_choice_of_one_baseline"],
)
def test_a_caption_names_what_the_baselines_names_do_not(arms, ending, folder, tmp_path):
    out = make(figs(folder, arms), tmp_path, Choice(), lambda line: None)
    assert (out / "captions.md").read_text().endswith(ending)


@pytest.mark.slow
def test_a_second_panel_has_the_norm(folder):
    upper, lower = drawn(figs(folder, "d", x="commits", below="model_norm"), "one").figure.axes
    curve = flame.open_runs(folder / "d").curves()
    assert list(upper.lines[0].get_ydata()) == curve["score"].to_list()
    assert list(lower.lines[0].get_ydata()) == curve["model_norm"].to_list()
    assert (lower.get_ylabel(), lower.get_xlabel()) == ("norm of the weights", "round")


def test_a_run_without_norms_says_how_to_get_them(folder):
    with pytest.raises(ConfigError, match="record_norms: true"):
        drawn(figs(folder, "a", below="model_norm"), "one")


@pytest.mark.slow
def test_the_second_panel_has_the_arms_that_log_its_number(folder):
    _, lower = drawn(figs(folder, "ae", below="server_spared"), "one").figure.axes
    assert len(lower.get_legend_handles_labels()[1]) == 1
    with pytest.raises(ConfigError, match="unknown metric `server_spared`"):
        drawn(figs(folder, "ab", below="server_spared"), "one")
