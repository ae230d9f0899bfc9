"""Text for places that can't show every character: XML, HTML, and terminals without Unicode."""

import codecs
import os
import re
from io import TextIOWrapper
from typing import TextIO

FORBIDDEN = re.compile("[^\t\n\r\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")
"""Characters that neither XML nor HTML allows."""

ASCII = {"✓": "+", "✗": "x", "⊘": "#", "·": ".", "≠": "!", "→": ">", "━": "-", "…": "~"}
"""Symbols of the reports, one column wide each, for terminals without Unicode."""


def printable(text: str) -> str:
    """Return `text` with each forbidden character replaced."""
    return FORBIDDEN.sub("�", text)


def adapt_stream(stream: TextIO) -> None:
    """Make a stream replace characters that it can't encode, instead of raising.

    With `LC_ALL=C` the stream is set to ASCII: the user asks for it, but Python would write UTF-8.
    """
    if not isinstance(stream, TextIOWrapper):
        return
    codecs.register_error("flame.ascii", _replace)
    ascii_only = os.environ.get("LC_ALL") in ("C", "POSIX")
    stream.reconfigure(encoding="ascii" if ascii_only else stream.encoding, errors="flame.ascii")


def _replace(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeEncodeError):
        raise error
    wrong = error.object[error.start : error.end]
    return "".join(ASCII.get(character, "?") for character in wrong), error.end
