"""Labels horizontal lines where no curve is."""

from collections.abc import Sequence
from itertools import product

from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.lines import Line2D
from matplotlib.text import Annotation

from flame.figures.canvas import annotate
from flame.figures.literal import keep_dollars
from flame.figures.overlaps import count_covered, notes_of, pixels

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
