"""Creates a panel at column width, and saves it.

Files contain no date, library version or random id, so the same figure gives the same bytes. The
font subsetter only respects SOURCE_DATE_EPOCH.
"""

import os
import textwrap
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.figure import Figure
from matplotlib.legend import Legend

from flame.figures import looks
from flame.figures.literal import FORMULA, keep_dollars, keep_underscores

EPOCH = {"SOURCE_DATE_EPOCH": "0"}
LEGEND_INCHES = 0.6
"""A higher legend makes the figure higher, and not its panel smaller."""
FULL_LINE = 0.9
"""The share of a line that a wrapped name may fill, since its letters differ in width."""
BACKING = {"boxstyle": "round,pad=0.15", "facecolor": "white", "edgecolor": "none", "alpha": 0.85}
"""The box behind a value that is written on a bar."""

Point = tuple[float, float]


def panel(height: float = 2.2) -> tuple[Figure, Axes]:
    """Return a figure of one column's width with one panel. height: in inches."""
    figure, [axes] = panels(1, height)
    return figure, axes


def panels(
    count: int, height: float, ratios: Sequence[float] | None = None
) -> tuple[Figure, list[Axes]]:
    """Return a figure with panels one above the other. pyplot doesn't know of it.

    ratios: of their heights; by default they are equal.
    """
    looks.use()
    figure = Figure(figsize=(looks.COLUMN, height))
    FigureCanvasAgg(figure)
    return figure, list(
        figure.subplots(count, squeeze=False, sharex=True, height_ratios=ratios)[:, 0]
    )


def legend_above(
    figure: Figure, axes: Axes, columns: int = 2, extra: Sequence[tuple[Any, str]] = ()
) -> None:
    """Add a legend above the panel, in fewer columns if its names are too long."""
    keep_underscores(axes)
    handles, labels = axes.get_legend_handles_labels()
    handles = [*handles, *(handle for handle, _ in extra)]
    labels = [*labels, *(label for _, label in extra)]
    if not handles:
        return
    for tried in range(columns, 0, -1):
        legend = figure.legend(
            handles, labels, loc="outside upper center", ncols=tried, columnspacing=1.2
        )
        keep_dollars(figure)
        if tried == 1 or legend.get_window_extent().width <= figure.bbox.width:
            break
        legend.remove()
    _wrap_names(legend, figure.bbox.width)
    height = legend.get_window_extent().height / figure.dpi
    figure.set_figheight(figure.get_figheight() + max(0.0, height - LEGEND_INCHES))


def _wrap_names(legend: Legend, pixels: float) -> None:
    """Break the names that make a legend wider than this. A formula has to stay on one line."""
    widths = {text: text.get_window_extent().width for text in legend.get_texts()}
    room = max(widths.values()) + pixels - legend.get_window_extent().width
    for text, width in widths.items():
        name = text.get_text()
        if width > room and not FORMULA.search(name):
            letters = int(FULL_LINE * len(name) * room / width)
            text.set_text("\n".join(textwrap.fill(line, letters) for line in name.splitlines()))


def draw_line(axes: Axes, x: Any, y: Any, look: looks.Look, label: str, **more: Any) -> None:
    """Draw a curve in a look, by default with about six markers."""
    more = {"marker": look.marker, "markevery": max(1, len(x) // 6), "label": label, **more}
    axes.plot(x, y, color=look.colour, linestyle=look.line, linewidth=look.width, **more)


def annotate(axes: Axes, text: str, at: Point, offset: Point, **more: Any) -> None:
    """Write a small text beside a point. offset: in points."""
    axes.annotate(text, at, xytext=offset, textcoords="offset points", fontsize=6, **more)


def whiskers(mean: Any, low: Any, high: Any) -> list[Any]:
    """Return the lengths of whiskers below and above a mean.

    They are limited to 0, since the rounded mean of equal numbers may differ from them.
    """
    return [np.maximum(mean - low, 0.0), np.maximum(high - mean, 0.0)]


def save(figure: Figure, folder: Path, name: str) -> list[Path]:
    """Write `name`.pdf and `name`.png. Returns both paths."""
    files = [folder / f"{name}.pdf", folder / f"{name}.png"]
    for file in files:
        write(figure, file)
    return files


def write(figure: Figure, file: Path) -> None:
    """Write one file, in the format of its suffix."""
    metadata = {
        ".pdf": {"CreationDate": None, "Creator": "flame", "Producer": "flame", "Title": file.stem},
        ".png": {"Software": "flame"},
    }
    keep_dollars(figure)
    with _fixed_date():
        figure.savefig(file, metadata=metadata.get(file.suffix))


@contextmanager
def _fixed_date() -> Iterator[None]:
    before = {key: os.environ.get(key) for key in EPOCH}
    os.environ.update(EPOCH)
    try:
        yield
    finally:
        for key, value in before.items():
            if value is None:
                del os.environ[key]
            else:
                os.environ[key] = value
