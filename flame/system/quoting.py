"""Keeps a user's text from being taken for a command, a path or markup where it is written."""

import re
import shlex
import sys
from collections.abc import Iterable
from pathlib import Path

NAME_BYTES = 80
"""Of one part of a folder's name. File systems allow 255 for the whole."""


def shell_word(value: Path | str) -> str:
    """Return a path as one argument of a printed command."""
    text = str(value)
    return shell_line([f"./{text}" if text.startswith("-") else text])


def shell_line(words: Iterable[str]) -> str:
    """Return a command as it is typed in this system's shell."""
    return " ".join(map(_for_windows if sys.platform == "win32" else shlex.quote, words))


def _for_windows(word: str) -> str:
    """Double quotes are the only ones that both cmd and PowerShell know."""
    if re.fullmatch(r"[\w+=:./\\-]+", word):
        return word
    escaped = re.sub(r'(\\+)(?="|$)', r"\1\1", word).replace('"', '""')
    return f'"{escaped}"'


def name_part(text: str) -> str:
    """Return a text as a part of the name of a file or a folder."""
    safe = re.sub(r"[^\w.,=@-]+", "-", text)
    return safe.encode()[:NAME_BYTES].decode(errors="ignore") or "-"


def markdown_cell(text: str) -> str:
    """Return a text as a cell of a Markdown table. Inside a word, `_` has no meaning there."""
    signs = r"[\\|*`~$]|<(?=\S)|&(?=#?\w+;)|\](?=[(\[])|(?<![^\W_])_|_(?![^\W_])"
    return re.sub(signs, r"\\\g<0>", re.sub(r"[\x00-\x1f]+", " ", text))
