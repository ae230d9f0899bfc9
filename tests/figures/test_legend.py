"""A legend stays within its figure."""

import pytest

from flame.figures.canvas import Sheet
from flame.figures.legends import entries_of, legend_above

LONG = "FedAvg clients_per_round=4 deadline_s=null stragglers=keep method.lr=0.1 (n=2)"


def legend_of(*names):
    axes = Sheet().panel()
    figure = axes.figure
    for name in names:
        axes.plot([0, 1], label=name)
    legend_above(figure, entries_of(axes))
    figure.draw_without_rendering()
    (legend,) = figure.legends
    is_inside = figure.bbox.count_contains(legend.get_window_extent().corners()) == 4
    return [text.get_text() for text in legend.get_texts()], is_inside


@pytest.mark.parametrize("name", [LONG, "W" * 60])
def test_a_name_that_is_wider_than_the_figure_gets_more_lines(name):
    (short, wrapped), is_inside = legend_of("FedBuff (n=2)", name)
    assert is_inside
    assert short == "FedBuff (n=2)"
    assert "".join(wrapped.split()) == "".join(name.split())


def test_a_formula_stays_on_one_line():
    name = f"${' + '.join('abcdefghijklmnopqrstuvwxyz')}$"
    assert legend_of(name)[0] == [name]
