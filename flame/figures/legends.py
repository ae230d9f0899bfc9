"""Places the legend: within a panel where it covers nothing, or above the panels.

Either way it is `figure.legends[0]`.
"""

from collections.abc import Container, Sequence
from itertools import product
from typing import Any

from matplotlib import rcParams
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.legend import Legend

from flame.figures.overlaps import count_covered, is_within, notes_of, pixels
from flame.figures.text_escapes import keep_dollars, keep_underscores, wrap

Entry = tuple[Any, str]
"""What a legend shows of a curve or a part, and its name."""
PLACES = (
    *("lower right", "upper right", "upper left", "lower left"),
    *("center right", "lower center", "upper center", "center left"),
)
"""Places to try, in this order."""
CLEARANCE = 2.0
"""Free space around a legend within a panel, in points."""


def entries_of(axes: Axes, foreign: Container[Any] = ()) -> list[Entry]:
    """Return what is drawn with a name. foreign: what flame hasn't drawn."""
    keep_underscores(axes, foreign)
    return [*zip(*axes.get_legend_handles_labels(), strict=True)]


def legend_above(figure: Figure, entries: Sequence[Entry]) -> Legend:
    """Add a legend above the panels, in as few lines as fit."""
    room = figure.bbox.width - pixels(figure, 2 * CLEARANCE)
    for columns in dict.fromkeys(-(-len(entries) // lines) for lines in range(1, len(entries) + 1)):
        legend = _add(figure, entries, loc="outside upper center", ncols=columns)
        if columns == 1 or legend.get_window_extent().width <= room:
            break
        legend.remove()
    excess = legend.get_window_extent().width - room
    widest = max(text.get_window_extent().width for text in legend.get_texts())
    for text in legend.get_texts():
        text.set_text(wrap(text, widest - excess, splits_words=True))
    return legend


def legend_at(figure: Figure, axes: Axes, entries: Sequence[Entry], **place: Any) -> Legend:
    """Add a legend within a panel, by default at the style's `legend.loc`."""
    place.setdefault("loc", rcParams["legend.loc"])
    if axes.containers:  # its keys would pass for single points or bars
        place["frameon"] = True
    legend = _add(
        figure, entries, bbox_to_anchor=(0, 0, 1, 1), bbox_transform=axes.transAxes, **place
    )
    legend.set_in_layout(False)
    return legend


def legend_inside(figure: Figure, axes: Axes, entries: Sequence[Entry]) -> Legend | None:
    """Add a legend where it covers nothing, if the laid-out panel has such a place."""
    drawn: list[Artist] = [*axes.lines, *axes.collections, *axes.patches, *notes_of(axes)]
    for columns, place in product((1, 2), PLACES):
        legend = legend_at(figure, axes, entries, loc=place, ncols=columns)
        box = legend.get_window_extent()
        is_free = not count_covered(box.padded(pixels(axes, CLEARANCE)), drawn)
        if is_free and is_within(box, axes.bbox):
            return legend
        legend.remove()
    return None


def _add(figure: Figure, entries: Sequence[Entry], **place: Any) -> Legend:
    legend = figure.legend(*zip(*entries, strict=True), **place)
    keep_dollars(legend)
    return legend
