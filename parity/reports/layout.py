"""Symbols, colours and indentation of the reports on the terminal.

Colour never adds information that the text lacks. Text from telemetry isn't interpreted as markup.
"""

import sys
from functools import partial

from rich.console import Console
from rich.padding import Padding
from rich.table import Table
from rich.text import Text

from parity.reports.printable_text import adapt_stream
from parity.rung import VerdictName

LETTERS: dict[VerdictName, str] = {
    "PASS": "✓",
    "FAIL": "✗",
    "BLOCKED": "⊘",
    "SKIP": "-",
    "DIAG": "·",
    "ERROR": "!",
}
STYLES: dict[VerdictName, str] = {
    "PASS": "green",
    "FAIL": "bold red",
    "BLOCKED": "yellow",
    "SKIP": "yellow",
    "DIAG": "cyan",
    "ERROR": "bold magenta",
}
VERDICTS: dict[bool | None, VerdictName] = {True: "PASS", False: "FAIL", None: "SKIP"}
"""How a sentence of the summary is marked."""
COUNTED: tuple[tuple[VerdictName, str], ...] = (
    ("FAIL", "failed"),
    ("ERROR", "broke"),
    ("PASS", "passed"),
    ("BLOCKED", "blocked"),
    ("SKIP", "skipped"),
    ("DIAG", "only shown"),
)

PLAIN_WIDTH = 160
"""Width if the output isn't a terminal, so that logs aren't wrapped at 80 columns."""


def console() -> Console:
    """Return a console that prints to stdout."""
    adapt_stream(sys.stdout)
    plain = partial(Console, markup=False, emoji=False, highlight=False)
    return found if (found := plain()).is_terminal else plain(width=PLAIN_WIDTH)


def indent(line: str, columns: int, style: str = "") -> Padding:
    """Return a line that is indented by `columns`, also where it wraps."""
    return Padding(Text(line, style=style), (0, 0, 0, columns), expand=False)


def hanging(label: Text, text: str | Text, columns: int = 0) -> Padding:
    """Return a label with a text beside it. The text wraps under its own start."""
    table = Table.grid(padding=(0, 1))
    table.add_column(no_wrap=True)
    table.add_column(overflow="fold")
    table.add_row(label, text if isinstance(text, Text) else Text(text))
    return Padding(table, (0, 0, 0, columns), expand=False)
