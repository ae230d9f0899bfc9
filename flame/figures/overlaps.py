"""Measures what a laid-out figure prints over each other. Lengths are in pixels."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import combinations

from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.collections import Collection, PolyCollection
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.path import Path
from matplotlib.text import Text
from matplotlib.ticker import FixedFormatter, FuncFormatter
from matplotlib.transforms import Affine2D, Bbox, BboxBase


def pixels(artist: Artist, points: float) -> float:
    """Convert a length."""
    assert artist.figure is not None
    return points * artist.figure.dpi / 72


def has_names(axis: Axis) -> bool:
    """Whether the texts of its ticks were listed."""
    return isinstance(axis.get_major_formatter(), FixedFormatter | FuncFormatter)


def tick_texts(axis: Axis) -> list[Text]:
    """Return the labels of the ticks that are drawn."""
    low, high = sorted(axis.get_view_interval())
    slack, index = 1e-9 * (high - low), int(axis.axis_name == "y")  # type: ignore[attr-defined]
    texts = filter(Text.get_text, axis.get_ticklabels(which="both"))
    return [text for text in texts if low - slack <= text.get_position()[index] <= high + slack]


def notes_of(axes: Axes) -> list[Text]:
    """Return the texts within a panel. matplotlib gives those that it hides the unit box."""
    return [text for text in axes.texts if text.get_window_extent().bounds != Bbox.unit().bounds]


def titles_of(axes: Axes) -> list[Text]:
    """Return its left, middle and right title; a style chooses among them."""
    texts = (each for each in axes.get_children() if isinstance(each, Text))
    return [text for text in texts if text not in axes.texts]


def outline(text: Text, margin: float = 0.0) -> Path:
    """Return the box of a text, which turns with it."""
    around, angle = text.get_window_extent(), text.get_rotation()
    upright = around
    if angle:
        text.set_rotation(0)
        upright = text.get_window_extent()
        text.set_rotation(angle)
    size = Affine2D().translate(-0.5, -0.5).scale(upright.width + margin, upright.height)
    turned = size.rotate_deg(angle).translate(*around.get_points().mean(axis=0))
    return Path.unit_rectangle().transformed(turned)


def colliding(texts: Sequence[Text], margin: float = 0.0) -> list[Text]:
    """Return the texts that overlap another. margin: the space that a line needs at its end."""
    boxes = [(text, path := outline(text, margin), path.get_extents()) for text in texts]
    return [
        text
        for (one, path, box), (other, other_path, other_box) in combinations(boxes, 2)
        if box.fully_overlaps(other_box) and path.intersects_path(other_path)
        for text in (one, other)
    ]


def misplaced(figure: Figure) -> list[Text]:
    """Return the texts that overlap another, or are cut off."""
    figure.draw_without_rendering()  # only that places the texts of a legend
    texts = [text for legend in figure.legends for text in legend.get_texts()]
    for axes in figure.axes:
        texts += [*titles_of(axes), *notes_of(axes)]
        for axis in (axes.xaxis, axes.yaxis):
            texts += [*tick_texts(axis), axis.label, axis.get_offset_text()]
    texts = [text for text in texts if text.get_visible() and text.get_text()]
    cut = (text for text in texts if not is_within(text.get_window_extent(), figure.bbox))
    # In a panel's corner, the boxes of two ticks may meet where digits have no ink.
    of_x = {text for axes in figure.axes for text in tick_texts(axes.xaxis)}
    of_y = {text for axes in figure.axes for text in tick_texts(axes.yaxis)}
    without_x, without_y = ([text for text in texts if text not in ticks] for ticks in (of_x, of_y))
    return [*dict.fromkeys([*colliding(without_x), *colliding(without_y), *cut])]


def beyond_limits(axes: Axes) -> list[str]:
    """Return the values, and the names of whole curves, that a panel's limits hide."""
    shown = notes_of(axes)
    values = [text.get_text() for text in axes.texts if text.get_visible() and text not in shown]
    curves = [line for line in axes.lines if len(line.get_path())]
    names = [str(line.get_label()) for line in curves if not count_covered(axes.bbox, [line])]
    return [" ".join(text.split()) for text in (*values, *names) if not text.startswith("_")]


def has_tall_names(axes: Axes) -> bool:
    """Whether the names under a panel take more height than it has."""
    return any(
        text.get_window_extent().height > axes.bbox.height for text in tick_texts(axes.xaxis)
    )


def is_within(box: Bbox, frame: BboxBase) -> bool:
    """Whether a box lies in a frame."""
    return frame.contains(box.x0, box.y0) and frame.contains(box.x1, box.y1)


def count_covered(box: Bbox, artists: Iterable[Artist]) -> int:
    """Count the lines, bands, bars, texts and legends that a box would cover a part of."""
    return sum(
        any(
            box.count_contains(path.vertices) or path.intersects_bbox(box, filled=is_filled)
            for path, is_filled in _shapes(artist)
        )
        for artist in artists
    )


def _shapes(artist: Artist) -> Iterator[tuple[Path, bool]]:
    if isinstance(artist, Line2D):
        yield artist.get_transform().transform_path(artist.get_path()), False
    elif isinstance(artist, Collection):
        for path in artist.get_paths():
            yield artist.get_transform().transform_path(path), isinstance(artist, PolyCollection)
    else:
        box = artist.get_window_extent()
        yield Path(box.corners()[[0, 1, 3, 2, 0]], closed=True), True
