"""Lays a table out as text of a given width, without breaking a cell or a word.

Titles get several lines first. Columns that still don't fit go into a further block below.
"""

import re
from collections.abc import Sequence
from textwrap import wrap

Column = Sequence[str]
"""The lines of a title, and then the cells."""

GAP = "  "
READABLE = 100
"""A wider table has its titles folded even if there is room."""
NARROWEST_TITLE = 10


def wrap_words(text: str, width: int) -> list[str]:
    return wrap(text, max(width, 1), break_long_words=False, break_on_hyphens=False)


def fitted(columns: Sequence[Column], labels: int, width: int) -> str:
    """Return the table. labels: so many first columns name the rows, and each block has them."""
    rows = len(columns[0]) - 1
    if _width(columns) > min(width, READABLE):
        columns = _with_folded_titles(columns)
    padded = aligned(columns, labels)
    names, others = padded[:labels], padded[labels:]
    if any(_width([*names, column]) > width for column in others):  # too long to be repeated
        numbers = [""] * (len(columns[0]) - rows) + [f"#{row + 1}" for row in range(rows)]
        names, others = aligned([numbers], 1), padded
    blocks = [[*names, *others[:1]]]
    for column in others[1:]:
        if _width([*blocks[-1], column]) > width:
            blocks.append([*names])
        blocks[-1].append(column)
    return "\n\n".join(map(_as_text, blocks))


def _with_folded_titles(columns: Sequence[Column]) -> list[Column]:
    titles = []
    for title, *cells in columns:
        room = max(NARROWEST_TITLE, *map(len, cells))
        parts = re.split(r" (?=to |\()", title)  # `time`, `to 0.8`, `(min)`
        titles.append([line for part in parts for line in wrap_words(part, room)])
    height = max(map(len, titles))
    return [
        [*title, *[""] * (height - len(title)), *column[1:]]
        for title, column in zip(titles, columns, strict=True)
    ]


def _width(columns: Sequence[Column]) -> int:
    return len(GAP.join(max(column, key=len) for column in columns))


def aligned(columns: Sequence[Column], labels: int) -> list[Column]:
    """Pad the cells of each column to one width: so many first ones stand left, the rest right."""
    padded = list[Column]()
    for at, column in enumerate(columns):
        side, width = "<" if at < labels else ">", _width([column])
        padded.append([f"{cell:{side}{width}}" for cell in column])
    return padded


def _as_text(block: Sequence[Column]) -> str:
    lines = (GAP.join(row).rstrip() for row in zip(*block, strict=True))
    return "\n".join(filter(None, lines))
