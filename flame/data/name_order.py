"""Names of classes, owners and devices: their order, and which are probably mistakes."""

import re
from collections import defaultdict
from collections.abc import Sequence
from unicodedata import normalize

from flame.data.text_files import plain_name

MISSING = ("na", "n/a", "#n/a", "<na>", "nan", "null", "none", "\\n", "?", "-", "--")
"""What programs write for a missing value. Each can also be a true name."""
DIGITS = re.compile("[0-9]+")


def natural(name: str) -> tuple[str, str]:
    """Return the key by which `site2` comes before `site10`."""
    return DIGITS.sub(lambda digits: digits[0].zfill(40), name), name


def by_numbers(names: Sequence[str]) -> list[str]:
    """Let names that differ only in their numbers change places, so that these rise."""
    series = [DIGITS.sub("0", name) for name in names]
    members = defaultdict(list)
    for name, pattern in zip(names, series, strict=True):
        members[pattern].append(name)
    in_turn = {pattern: iter(sorted(each, key=natural)) for pattern, each in members.items()}
    return [next(in_turn[pattern]) for pattern in series]


def spelling(name: str) -> str:
    """Return what the spellings of one name have in common. The sign counts: -1 isn't 1."""
    sign = "-" if name.startswith("-") else ""
    return sign + plain_name(normalize("NFKC", name)).strip("\"'.").lstrip("+0")
