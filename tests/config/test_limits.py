"""Input past a limit is refused before any work."""

from pathlib import Path

import pytest

import flame
from flame.config.baselines import extended
from flame.config.experiments import Experiments, shipped
from flame.data import csv_rows, read_columns, text_files, xy_columns
from flame.figures.styles import read_styles
from tests.refusals import assert_refused


@pytest.mark.parametrize(
    "many",
    [
        {"seeds": range(10**30)},
        {"tune": {"grid": {"method.lr": [0.1]}, "seeds": range(2, 10**9)}},
    ],
)
def test_python_has_the_limit_on_runs(many, tmp_path):
    settings = {"runs": tmp_path, "stop": {"rounds": 1}, **many}
    assert_refused(lambda: flame.experiment(["fedavg"], **settings), "over 100,000 runs")


def test_a_tuning_has_it_for_all_its_baselines_together():
    tune = {"grid": {"method.steps": [*range(1, 301)]}, "seeds": [*range(2, 202)]}
    run_set = {"baselines": ["fedavg", "fedprox"], "seeds": [1], "tune": tune}
    registry = Experiments(Path("a.yaml"), {"run_sets": {"a": run_set}}, shipped())
    assert_refused(lambda: registry.searches("a"), "run_sets.a.tune", "over 100,000 runs")


@pytest.mark.parametrize(("many", "is_told"), [(4, True), (5, False)])
def test_a_large_sweep_says_so_before_its_checks(many, is_told, monkeypatch, caplog):
    monkeypatch.setattr("flame.config.experiments.MANY_RUNS", many)
    run_sets = {"a": {"baselines": ["fedavg"], "seeds": [1, 2], "stop": {"rounds": 1}}}
    sweeps = {"s": {"run_set": "a", "grid": {"method.steps": [1, 2]}}}
    Experiments(Path("a.yaml"), {"run_sets": run_sets, "sweeps": sweeps}, shipped()).swept("s")
    assert ("`sweeps.s` has 4 runs" in caplog.text) == is_told


def test_a_chain_of_baselines_is_limited():
    chain = {f"b{n}": {"extends": f"b{n + 1}"} for n in range(4000)} | {"b4000": {}}
    assert_refused(lambda: extended(chain), "baselines.b0", "50 levels")


def test_lines_are_limited_in_length_and_number(monkeypatch):
    monkeypatch.setattr(csv_rows, "MAX_LINE_LETTERS", 5)
    monkeypatch.setattr(xy_columns, "MAX_LINES", 2)
    assert csv_rows.lines_of("12345\n\n12345", "it") == ["12345", "", "12345"]
    assert_refused(lambda: csv_rows.lines_of("1\n12345\n123456", "it"), "5 letters in line 3")
    assert_refused(lambda: xy_columns.find_points("1\n2\n3\n"), "2 lines")


def test_an_endless_line_is_refused_while_it_is_read(monkeypatch, tmp_path):
    monkeypatch.setattr(text_files, "MAX_LINE_LETTERS", 5)
    (tmp_path / "a.csv").write_text("x" * 21)
    assert_refused(lambda: read_columns(tmp_path / "a.csv"), "5 letters in a line")


@pytest.mark.parametrize(
    "style", [{"savefig.dpi": 1e5}, {"font.size": 1e5}, {"lines.dashed_pattern": [1e-9, 1e-9]}]
)
def test_the_numbers_of_a_style_have_ranges(style):
    assert_refused(lambda: read_styles(style, Path(), ""), *style, "range")


def test_a_pad_may_be_as_small_as_one_likes():
    key = "figure.constrained_layout.w_pad"
    assert read_styles({key: 0.001}, Path(), "")[key] == 0.001


def test_a_name_has_no_signs_that_steer_a_terminal():
    condition = flame.Condition(baseline="my try\n\x1b[31m", stop={"rounds": 1})
    assert condition.name == "my try  [31m"
