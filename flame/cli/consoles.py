"""The consoles. Messages go to stderr, data to stdout. NO_COLOR and the terminal's width are
respected.
"""

import os
import re
import sys
from collections.abc import Mapping, Sequence
from functools import cache
from textwrap import TextWrapper
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    Cells = Sequence[str | Text]

WELL, BAD, REFUSED = 0, 1, 2
"""Exit codes: all went well; a run ended badly or a comparison failed; nothing was started."""
LABELS = {"error": "bold red", "warning": "yellow", "hint": "cyan"}
PIPE_WIDTH = 140
"""Width if there is no terminal."""
FOLDED = 30
"""Minimum width of a column whose cells may have several lines."""


@cache
def err() -> "Console":
    return _console(stderr=True)


@cache
def out() -> "Console":
    return _console(stderr=False)


def confirm(question: str, *, unasked: bool = True) -> bool:
    """Ask for confirmation. Without a terminal, return `unasked`."""
    if not sys.stdin.isatty():
        return unasked
    err().print(f"{question} [Y/n] " if unasked else f"{question} [y/N] ", end="")
    line = sys.stdin.readline()  # empty after Ctrl-D, which is a no
    return line != "" and line.strip().lower() in ("y", "yes", *([""] if unasked else []))


def say(text: str) -> None:
    """Print a message to stderr. Only on a terminal are its lines broken."""
    from rich.text import Text

    text = re.sub("^config error: ", "error: ", text)
    message = Text(wrapped(text, err().width) if err().is_terminal else text)
    for label, style in LABELS.items():
        message.highlight_regex(f"(?m)^{label}:", style)
    err().print(message, soft_wrap=True)


def wrapped(text: str, width: int) -> str:
    """Break lines between words. Paths and commands stay whole, so that they can be copied."""
    joined = re.sub(
        r"`[^`\n]*`|(?<=: )flame [a-z]+ \S*(/| --).*", lambda code: code[0].replace(" ", "\0"), text
    )
    lines = TextWrapper(width, "", "  ", break_long_words=False, break_on_hyphens=False)
    return "\n".join(map(lines.fill, joined.split("\n"))).replace("\0", " ")


def table(
    console: "Console",
    titles: Sequence[str],
    rows: Sequence["Cells"],
    spare: Sequence[str],
    numbers: Sequence[str] = (),
    folded: str = "",
    shown: Mapping[str, str] | None = None,
) -> "Table":
    """Create a table that fits the console.

    spare: columns to drop if it is too wide, in this order.
    numbers: columns aligned to the right.
    folded: column whose cells may have several lines, which is tried before dropping any. Every
        column may if the table is still too wide without `spare`, so no cell is cut.
    shown: headers to print in place of titles.
    """
    from rich.measure import Measurement
    from rich.table import Table

    def made(least: int | None, *, crowded: bool = False) -> "Table":
        drawn = Table(box=None, padding=(0, 1), header_style="bold")
        for place in kept:
            right, narrow = titles[place] in numbers, titles[place] == folded
            drawn.add_column(
                (shown or {}).get(titles[place], titles[place]),
                justify="right" if right else "left",
                no_wrap=not (narrow or crowded),
                overflow="fold",
                max_width=least if narrow else None,
            )
        for row in rows:
            drawn.add_row(*(row[place] for place in kept))
        return drawn

    left_out: list[str] = []
    while True:
        kept = [place for place, title in enumerate(titles) if title not in left_out]
        wide = console.options.update(max_width=10_000)
        fits = Measurement.get(console, wide, made(FOLDED)).maximum <= console.width
        if fits or len(left_out) == len(spare):
            return made(None, crowded=not fits)
        left_out.append(spare[len(left_out)])


def _console(*, stderr: bool) -> "Console":
    from rich.console import Console

    stream = sys.stderr if stderr else sys.stdout
    width = None if stream.isatty() or "COLUMNS" in os.environ else PIPE_WIDTH
    return Console(markup=False, emoji=False, stderr=stderr, width=width, highlight=False)
