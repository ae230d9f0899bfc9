"""Finishes a sketched figure: it places all that depends on the size of the panels.

Texts are measured, never counted. Names under bars get more lines or a slant, the legend a free
place, and values room above their bars. If texts still overlap or are cut off, long labels get more
lines, and then the figure grows taller. What even that doesn't mend is reported.
"""

import warnings
from collections.abc import Sequence
from dataclasses import replace
from itertools import product

import numpy as np
from matplotlib import rcParams
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.text import Annotation, Text

from flame.figures.canvas import Sheet, annotate
from flame.figures.figure_input import Picture
from flame.figures.legends import legend_above, legend_at, legend_inside
from flame.figures.overlaps import (
    colliding,
    count_covered,
    has_names,
    misplaced,
    notes_of,
    pixels,
    tick_texts,
    titles_of,
)
from flame.figures.text_escapes import keep_dollars, wrap

LEGEND_INCHES = 0.6
"""A higher legend above the panels makes the figure higher, and not them smaller."""
GROWTH = (1.0, 1.1, 1.2, 1.35, 1.5, 1.75, 2.0)
"""Heights to try, over the usual one."""
GAP = 2.5
"""Between texts that stand side by side, in points."""
NAME_SHARE = 0.42
"""Of a panel's width, what the names at its side may take."""
MOST_LINES = 6
"""Of a name under a bar."""


def finish(picture: Picture, sheet: Sheet) -> Picture:
    """Lay a figure out, and return it with the texts that don't fit. Call it in its style."""
    figure = picture.figure
    keep_dollars(figure)
    names = {axes: axes.get_xticklabels() for axes in picture.axes if has_names(axes.xaxis)}
    texts = {axes: [name.get_text() for name in names[axes]] for axes in names if names[axes]}
    usual, is_fixed = figure.get_figheight(), "figure.figsize" in sheet.style
    placed: list[Artist] = []

    def attempt(growth: float) -> list[Text]:
        while placed:
            placed.pop().remove()
        figure.set_figheight(growth * usual)
        placed.extend(_arrange(picture, sheet, texts, is_fixed=is_fixed))
        return misplaced(figure)

    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "constrained_layout not applied")  # it is only a try
        wrong = attempt(1.0)
        if _wrap_labels(figure, wrong):
            wrong = attempt(1.0)
        if wrong and not is_fixed:
            least = len(attempt(GROWTH[-1]))  # so texts that no height mends cost only one try
            for growth in GROWTH[1:] if least < len(wrong) else GROWTH[:1]:
                if len(wrong := attempt(growth)) <= least:
                    break
    return replace(picture, misfits=[" ".join(text.get_text().split()) for text in wrong])


def _arrange(
    picture: Picture, sheet: Sheet, names: dict[Axes, list[str]], *, is_fixed: bool
) -> list[Artist]:
    """Fit all to the figure's present size. Returns the legend and the labels of lines."""
    figure, first, entries = picture.figure, picture.axes[0], picture.entries
    for value, _ in picture.inner:
        value.set_visible(False)
    for axes in picture.axes:
        _wrap_side_names(axes, figure.bbox.width / axes.get_gridspec().ncols)  # type: ignore[union-attr]
    _fit_names(figure, names)
    _fit_notes(picture)
    legend = None
    if entries and sheet.legend == "inside":
        place = legend_inside if rcParams["legend.loc"] == "best" else legend_at
        legend = place(figure, first, entries)
    if entries and sheet.legend != "none" and legend is None:
        legend = legend_above(figure, entries)
        excess = legend.get_window_extent().height / figure.dpi - LEGEND_INCHES
        figure.set_figheight(figure.get_figheight() + (0.0 if is_fixed else max(0.0, excess)))
        figure.draw_without_rendering()
        _fit_notes(picture)
    for value, bar in picture.inner:
        value.set_visible(True)
        value.set_visible(value.get_window_extent().width < bar.get_window_extent().width)
    return [*filter(None, [legend]), *(label_line(*line) for line in picture.lines)]


def _wrap_labels(figure: Figure, wrong: Sequence[Text]) -> bool:
    """Break those titles and labels among `wrong` that are longer than their panel."""
    lengths: dict[Text, float] = {}
    for axes in figure.axes:
        lengths |= dict.fromkeys([*titles_of(axes), axes.xaxis.label], axes.bbox.width)
        lengths |= {axes.yaxis.label: max(axes.bbox.height, figure.bbox.height / 2)}
    labels = [text for text in wrong if text in lengths]
    for label in labels:
        label.set_text(wrap(label, lengths[label]))
    return bool(labels)


def _wrap_side_names(axes: Axes, width: float) -> None:
    if has_names(axes.yaxis):
        names = axes.get_yticklabels()
        texts = [wrap(name, NAME_SHARE * width, splits_words=True) for name in names]
        if texts != [name.get_text() for name in names]:
            axes.set_yticklabels(texts, linespacing=1.0)


def _fit_names(figure: Figure, names: dict[Axes, list[str]]) -> None:
    """Write names under each panel on one line, on several, or slanted, so that none touch."""
    gap = pixels(figure, GAP)
    for axes, own in names.items():
        _write_names(axes, [""] * len(own), 0)  # long ones would narrow the panel before they wrap
    figure.draw_without_rendering()
    for axes, own in names.items():
        _write_names(axes, own, 0)
    for angle in (0, 30, 45, 90):
        crowded = [axes for axes in names if colliding(tick_texts(axes.xaxis), gap)]
        for axes in crowded:
            texts = _write_names(axes, names[axes], angle)
            lines = [wrap(text, _slot(axes) - gap) for text in texts if angle == 0]
            if lines and all(name.count("\n") < MOST_LINES for name in lines):
                _write_names(axes, lines, angle)
        if crowded or (names and angle == 0):
            figure.draw_without_rendering()


def _write_names(axes: Axes, names: Sequence[str], angle: int) -> list[Text]:
    ha, va = "right" if angle else "center", "center" if angle == 90 else "top"
    return axes.set_xticklabels(
        names, linespacing=1.0, rotation=angle, rotation_mode="anchor", ha=ha, va=va
    )


def _slot(axes: Axes) -> float:
    """Return the least distance between two ticks of x."""
    places = axes.get_xaxis_transform().transform([(x, 0) for x in axes.get_xticks()] or [(0, 0)])
    return float(np.abs(np.diff(places[:, 0])).min(initial=axes.bbox.width))


def _fit_notes(picture: Picture) -> None:
    """Turn notes that are wider than their bar's place, and extend the axes to hold all notes."""
    for axes in filter(notes_of, picture.axes):
        for note in notes_of(axes) if has_names(axes.xaxis) else ():
            if note.get_horizontalalignment() == "center":
                note.set_rotation(0)
                is_wide = note.get_window_extent().width + pixels(axes, 1) > _slot(axes)
                note.set_rotation(90 if is_wide else 0)
        for name in "xy":
            if (axes, name) not in picture.limited and not axes.images:
                _extend(axes, name)
    if any(map(notes_of, picture.axes)):
        picture.figure.draw_without_rendering()


def _extend(axes: Axes, name: str) -> None:
    """Each step moves the notes too, so it takes a few."""
    index, margin = "xy".index(name), pixels(axes, 1)
    for _ in range(8):
        end = np.max([note.get_window_extent().p1 for note in notes_of(axes)], axis=0) + margin
        if end[index] > axes.bbox.p1[index]:
            limit = axes.transData.inverted().transform(end + margin)[index]
            axes.set(**{f"{name}lim": (None, limit)})


# ---- Labels horizontal lines where no curve is.


PLACES = (0, 8, 4, 2, 6, 1, 7, 3, 5)
"""Places to try, in eighths of the width, in this order."""
AWAY = 1.5
"""Distance between a label and its line, in points."""
MARGIN = 1.4
"""Free space around a label, in points; half a marker, and less than it has to its own line."""


def label_line(axes: Axes, height: float, wordings: Sequence[str]) -> Annotation:
    """Label the line at `height` where the label overlaps the fewest texts, curves and the rest.

    wordings: the first one with enough room is used. The last only leaves out what the axis shows,
        so it alone is also taken to spare a band.

    Call this after everything else is drawn and laid out.
    """
    assert axes.figure is not None
    texts: list[Artist] = [*notes_of(axes), *axes.figure.legends]
    curves = [line for line in axes.lines if line.get_zorder() >= Line2D.zorder]
    others: list[Artist] = [*axes.lines, *axes.collections]
    label = annotate(axes, "", (0, height), (0, 0), xycoords=axes.get_yaxis_transform())

    def place(choice: tuple[str, bool, int]) -> tuple[int, ...]:
        words, is_above, eighth = choice
        ha, inward = {0: ("left", 2), 8: ("right", -2)}.get(eighth, ("center", 0))
        label.set(text=words, ha=ha, va="bottom" if is_above else "top")
        label.xy, label.xyann = (eighth / 8, height), (inward, AWAY if is_above else -AWAY)
        keep_dollars(label)
        box, frame = label.get_window_extent(), axes.bbox
        around = box.padded(pixels(axes, MARGIN))
        covered = [count_covered(around, each) for each in (texts, curves, others)]
        is_outside = box.x0 < frame.x0 or box.x1 > frame.x1 or box.y0 < frame.y0
        rank = wordings.index(words)
        order = (min(rank, len(wordings) - 2), bool(covered[2]), rank, covered[2])
        return is_outside, *covered[:2], *order, box.y1 > frame.y1

    place(min(product(wordings, (True, False), PLACES), key=place))
    label.set_visible(min(axes.get_ylim()) <= height <= max(axes.get_ylim()))
    return label
