"""A figure shows what a reader would take it to show, or its author is told."""

import shutil
import warnings

import pytest
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure

from flame.errors import ComparisonWarning
from flame.figures.arm_styles import REGISTRY
from flame.figures.arms import ArmSet
from flame.figures.families.bars import Bar, draw_bars
from flame.figures.figs_file import Figs
from flame.figures.figure_set import Choice, make
from flame.figures.overlaps import misplaced
from tests.figures.conftest import FIGURES, arms
from tests.figures.reading import drawn

TWO = {"arms": ["fwdllm", "again"]}


def panel():
    figure = Figure(figsize=(3, 2), layout="constrained")
    FigureCanvasAgg(figure)
    return figure.subplots()


def warnings_of(file):
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        make(file, file.parent / "out", Choice(), lambda _: None)
    return [str(each.message) for each in caught if str(each.message).startswith("figures.")]


@pytest.mark.slow
def test_marking_an_arm_as_ones_own_keeps_its_line(figs, home):
    def cast(**changes):
        return ArmSet(Figs(figs(**changes)), home / "runs", {}, blind=True).all

    before, after = cast(), cast(looks={"again": {"own": True}})
    assert (before[2].name, after[2].name) == ("again", "Ours")
    for old, new in zip(before, after, strict=True):
        assert (old.look.colour, old.look.line) == (new.look.colour, new.look.line)
        assert old.look.marker == new.look.marker != ""


@pytest.mark.slow
def test_limits_that_hide_a_curve_or_a_value_are_reported(figs):
    cost = {"family": "bars", "target": 0.01} | TWO
    figures = {
        "whole": {"family": "learning", "axes": {"ylim": [0, 1]}} | TWO,
        "percent": {"family": "learning", "axes": {"ylim": [50, 100]}} | TWO,
        "high": cost | {"axes": {"ylim": [0, 1e4]}},
        "cut": cost | {"axes": {"ylim": [0, 1e-3]}},
    }
    hidden = [text for text in warnings_of(figs(figures)) if "within the limits" in text]
    assert [text.partition(":")[0] for text in hidden] == ["figures.percent", "figures.cut"]


@pytest.mark.slow
def test_names_that_squeeze_the_plot_are_reported(figs, home):
    long = arms(home)["again"] | {"label": "W" * 25}
    file = figs({"cost": {"family": "bars"}}, arms=arms(home) | {"again": long})
    assert any("taller than the plot" in text for text in warnings_of(file))


@pytest.mark.slow
def test_the_ticks_in_a_corner_are_no_misfits():
    axes = panel()
    axes.tick_params(length=2, pad=1)
    x, y = axes.get_xticklabels()[0], axes.get_yticklabels()[0]
    assert misplaced(axes.figure) == []
    assert x.get_window_extent().overlaps(y.get_window_extent())


def test_a_missed_target_stands_above_the_bars():
    axes, look = panel(), REGISTRY["fedavg"]
    draw_bars(axes, [Bar("a", [20.0], look), Bar("b", [None], look, "> 72 kB")], 1.0)
    assert axes.texts[1].get_text() == "> 72 kB"
    assert axes.texts[1].get_window_extent().y1 > axes.patches[0].get_window_extent().y1


@pytest.mark.slow
def test_a_sweep_says_what_it_lacks(figs, home, tmp_path):
    for run in sorted((home / "runs").glob("*_tiny_*"))[:2]:
        shutil.copytree(run, tmp_path / "few" / run.name)
    file = figs({"lines": FIGURES["lines"]}, arms={}, runs="few")
    with pytest.warns(ComparisonWarning, match="6 of 8 simulations .* `flame sweep steps`"):
        picture = drawn(file, "lines")
    assert {name for _, name in picture.entries} == {
        "buffer_size: 1",
        "buffer_size: 2, nothing to show",
    }


@pytest.mark.slow
def test_a_short_curve_has_a_marker_for_each_evaluation(figs, monkeypatch):
    monkeypatch.setattr("flame.figures.families.learning_curves.MARKED", 1000)
    file = figs({"curve": {"family": "learning", "arms": ["fluxtune_stable"]}})
    held = Figs(file)
    runs = ArmSet(held, file.parent / held.head.runs, {}, blind=False).all[1].runs
    line = drawn(file, "curve").axes[0].lines[0]
    assert (
        len(line.get_markevery()) == max(run.curve.height for run in runs) < len(line.get_xdata())
    )


@pytest.mark.slow
def test_a_long_name_of_short_words_stays_upright(figs, home):
    long = arms(home)["again"] | {"label": "FedAvg with server momentum (McMahan et al., 2017)"}
    file = figs({"cost": {"family": "bars"}}, arms=arms(home) | {"again": long})
    name = drawn(file, "cost").axes[0].get_xticklabels()[2]
    assert name.get_rotation() == 0
    assert name.get_text().count("\n") >= 4
