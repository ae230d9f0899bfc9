"""Turns a docstring into Markdown: its prose, and the meanings in its lines `name: meaning`."""

import inspect
import re
from collections.abc import Iterable, Sequence
from textwrap import dedent
from typing import NamedTuple

from flame.policies.setting_index import ARGUMENT

PAGE = re.compile(r"docs/([\w/-]+\.md(?:#[\w-]+)?)")
PYTHON = re.compile(r"\bflame\.\w+[()]")


class Docstring(NamedTuple):
    paragraphs: list[str]
    meanings: dict[str, str]


def parse(text: str | None) -> Docstring:
    """Indented paragraphs become blocks of code."""
    text = re.sub(r"\n+Raises ", "\n\nRaises ", inspect.cleandoc(text or ""))
    parts: list[str] = []
    for part in filter(None, text.split("\n\n")):
        if part.startswith(" ") and parts and parts[-1].startswith(" "):
            parts[-1] += f"\n\n{part}"
        else:
            parts.append(part)
    found = Docstring([], {})
    for part in parts:
        if part.startswith(" "):
            found.paragraphs.append(code(dedent(part), "python" if PYTHON.search(part) else "text"))
            continue
        first, *entries = ARGUMENT.split(part)
        if first:
            found.paragraphs.append(prose(first))
        for names, meaning in zip(entries[::2], entries[1::2], strict=True):
            found.meanings.update(dict.fromkeys(names.split(", "), capitalized(prose(meaning))))
    return found


def prose(text: str) -> str:
    return PAGE.sub(r"[\1](../\1)", " ".join(text.split()))


def capitalized(text: str) -> str:
    """A symbol such as `q` keeps its case."""
    return text[0].upper() + text[1:] if re.match(r"a |[a-z]{2}", text) else text


def code(text: str, language: str = "python") -> str:
    return f"```{language}\n{text}\n```"


def table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return an empty text if there are no rows. Columns without any text are left out."""
    columns = [column for column in zip(titles, *rows, strict=True) if any(column[1:])]
    lines = [
        "| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |"
        for row in zip(*columns, strict=True)
    ]
    return "\n".join([lines[0], "|---" * len(columns) + "|", *lines[1:]]) if lines else ""


def anchor(heading: str) -> str:
    return "#" + re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
