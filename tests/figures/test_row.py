"""A row has the data of its panels, one legend, and one caption."""

import pytest

from flame.errors import ConfigError
from tests.figures.conftest import FIGURES, arms
from tests.figures.reading import drawn

pytestmark = pytest.mark.slow
TWO = {"arms": ["fwdllm", "fluxtune_stable"]}


def with_row(*panels, **fields):
    figures = {name: ({} if "sweep" in each else TWO) | each for name, each in FIGURES.items()}
    return figures | {"row": {"family": "row", "panels": panels} | fields}


def legend_of(figure):
    (legend,) = figure.legends
    assert not any(axes.get_legend() for axes in figure.axes)
    return [text.get_text() for text in legend.get_texts()]


def test_the_panels_are_those_of_the_single_figures(figs):
    names = ("accuracy-time", "loss-commits", "cost")
    figures = with_row(*names, axes={"xlabel": "X"})
    figures["cost"] |= {"axes": {"title": "Cost"}, "caption": "passes are cheap"}
    file = figs(figures)
    row = drawn(file, "row")
    for axes, name in zip(row.axes, names, strict=True):
        (single,) = drawn(file, name).axes
        lines, own = ([line.get_xydata().tolist() for line in it.lines] for it in (axes, single))
        assert lines == own
        assert [bar.get_height() for bar in axes.patches] == [
            bar.get_height() for bar in single.patches
        ]
    assert [axes.get_title() for axes in row.axes] == ["(a)", "(b)", "(c) Cost"]
    assert {axes.get_xlabel() for axes in row.axes} == {"X"}
    assert len({(axes.bbox.y0, axes.bbox.y1) for axes in row.axes}) == 1
    assert legend_of(row.figure) == ["FwdLLM", "FluxTune-S", "peak"]
    assert row.caption.startswith("Results are of n = 3 seeds.")
    assert row.caption.count("Lines are means") == row.caption.count("(a, b) Lines are") == 1
    assert "(c) Passes are cheap. Bars show" in row.caption


def test_seeds_are_named_if_they_differ_between_panels(figs, home):
    figures = with_row("accuracy-time", "loss-commits")
    figures["loss-commits"] |= {"arms": ["fluxtune_stable"]}
    file = figs(figures, arms=arms(home) | {"fwdllm": {"run_set": "paper", "seeds": [1]}})
    assert legend_of(drawn(file, "row").figure) == ["FwdLLM (n=1)", "FluxTune-S (n=3)", "peak"]
    assert legend_of(drawn(file, "loss-commits").figure) == ["FluxTune-S"]


def test_the_parts_of_two_stacks_have_other_fills(figs):
    (legend,) = drawn(figs(with_row("time", "traffic", "rules")), "row").figure.legends
    fills = [(patch.get_facecolor(), patch.get_hatch()) for patch in legend.get_patches()]
    assert len({*fills}) == len(fills) > 6


def test_two_curves_with_one_look_are_named(figs, home):
    figures = with_row("accuracy-time", "loss-commits")
    figures["loss-commits"] |= {"arms": ["again"]}
    again = arms(home)["again"] | {"look": "fwdllm", "label": "other"}
    warning = drawn(figs(figures, arms=arms(home) | {"again": again}), "row").warning
    assert "the same line for FwdLLM, other" in warning


@pytest.mark.parametrize(
    ("panel", "fields", "reason"),
    [
        ("map", {}, "colour bar"),
        ("two", {}, "`below`"),
        ("row", {}, "`row` is a row"),
        ("kost", {}, "unknown figure `kost`"),
        ("cost", {"target": 0.5}, "`target` has no effect"),
        ("cost", {"style": {"legend.loc": "lower center"}}, "`legend.loc` has no effect"),
    ],
)
def test_what_is_no_panel_is_refused(figs, panel, fields, reason):
    figures = with_row(panel, **fields) | {"two": {"family": "learning", "below": "loss"}}
    with pytest.raises(ConfigError, match=reason):
        drawn(figs(figures), "row")
