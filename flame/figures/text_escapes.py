"""Draws names as they are written: matplotlib has its own meaning for `$` and a leading `_`."""

import re
import textwrap
from collections.abc import Container
from typing import Any

from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.font_manager import findfont, get_font
from matplotlib.mathtext import MathTextParser
from matplotlib.text import Text

FORMULA = re.compile(r"\$(?!\s)[^$]+(?<!\s)\$(?!\d)")
"""As in Pandoc, so that `$5 or $6` is none."""
UNNAMED = re.compile(r"_(child\d+|container\d+|no_?legend_)?")
"""The labels that matplotlib gives to what isn't meant for a legend."""


def keep_dollars(artist: Artist) -> None:
    """Let only valid formulas be typeset. Call it before the figure is laid out."""
    for text in artist.findobj(Text):
        if "$" in text.get_text():
            _choose_font(text)
            if not _has_formulas(text):
                text.set_parse_math(False)


def _choose_font(text: Text) -> None:
    """Beside a formula, matplotlib doesn't look for missing letters in the next font."""
    known = get_font(findfont(text.get_fontproperties())).get_charmap()
    if any(ord(letter) not in known for letter in text.get_text().replace("\n", "")):
        text.set_fontfamily(text.get_fontfamily()[-1])


def _has_formulas(text: Text) -> bool:
    try:
        for line in text.get_text().splitlines():
            MathTextParser("path").parse(line, prop=text.get_fontproperties())
    except ValueError, RecursionError:
        return False
    return "$" not in FORMULA.sub("", text.get_text().replace(r"\$", ""))


def keep_underscores(axes: Axes, foreign: Container[Any] = ()) -> None:
    """Keep names such as `_old` in the legend, behind a space without width.

    foreign: what flame hasn't drawn, and where the user means to hide that name.
    """
    drawn: list[Any] = [*axes.lines, *axes.collections, *axes.patches, *axes.containers]
    for each in drawn:
        label = str(each.get_label())
        if label.startswith("_") and not UNNAMED.fullmatch(label) and each not in foreign:
            each.set_label(f"\u200b{label}")


def wrap(text: Text, length: float, *, splits_words: bool = False) -> str:
    """Return a text in lines of at most this many pixels, as far as it can be broken.

    A formula has to stay on one line.
    """
    whole = lines = text.get_text()
    for letters in () if FORMULA.search(whole) else range(len(whole) - 1, 2, -1):
        box = text.get_window_extent()
        if (box.height if text.get_rotation() == 90 else box.width) <= length:
            break
        parts = whole.splitlines()
        lines = "\n".join(textwrap.fill(p, letters, break_long_words=splits_words) for p in parts)
        text.set_text(lines)
    text.set_text(whole)
    return lines
