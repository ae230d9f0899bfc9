"""Hides the names of the paper's own system, for an anonymous review."""

import re
from collections.abc import Iterable, Mapping

Aliases = Mapping[str, str]
"""What replaces each name that is hidden."""


def _pattern(name: str) -> re.Pattern[str]:
    """A name also stands in `name_lr` and `name-v2`, and in small letters."""
    return re.compile(rf"(?<![^\W_]){re.escape(name)}(?![^\W_])", re.IGNORECASE)


def hide(text: str, aliases: Aliases) -> str:
    """Replace the hidden names in a text that flame has taken from settings or keys."""
    for name in sorted(aliases, key=len, reverse=True):
        text = aliases[name].join(_pattern(name).split(text))
    return text


def names_in(text: str, names: Iterable[str]) -> list[str]:
    """Return those names that a text has, also as a part of a word."""
    return sorted(name for name in names if name in text or _pattern(name).search(text))
