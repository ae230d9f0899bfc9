"""Finds the first field in which two records, messages or effects differ, and writes it out."""

from collections.abc import Mapping
from itertools import zip_longest
from typing import Any, NamedTuple

import orjson

LISTED = 8
"""How many items of a list are written out."""
LONGEST = 100
"""Characters of a text that are written out."""


class Mismatch(NamedTuple):
    """path: the keys and positions that lead to the two values."""

    path: tuple[str | int, ...]
    one: Any
    two: Any

    @property
    def field(self) -> str:
        """The path as text, such as `msg.due`."""
        return ".".join(str(part) for part in self.path if part != "blob")


def first_mismatch(one: Any, two: Any) -> Mismatch | None:
    """Return the first difference of two plain values. A list of names or numbers is one value."""
    if one == two:
        return None
    parts: list[tuple[str | int, Any, Any]] = []
    if isinstance(one, dict) and isinstance(two, dict) and one.get("kind") == two.get("kind"):
        parts = [(key, one.get(key), two.get(key)) for key in one | two]
    elif _has_parts(one) and _has_parts(two):
        parts = [(place, *both) for place, both in enumerate(zip_longest(one, two))]
    for key, mine, theirs in parts:
        if (inner := first_mismatch(mine, theirs)) is not None:
            return inner._replace(path=(key, *inner.path))
    return Mismatch((), one, two)


def _has_parts(value: Any) -> bool:
    return isinstance(value, list) and any(isinstance(item, dict) for item in value)


def in_words(value: Any) -> str:
    """Return a short text for a plain value. A record or an effect is only named."""
    if isinstance(value, Mapping):
        return name_of(value)
    if isinstance(value, list):
        rest = f" and {len(value) - LISTED} more" if len(value) > LISTED else ""
        return f"[{', '.join(map(in_words, value[:LISTED]))}{rest}]"
    if isinstance(value, str) and len(value) > LONGEST:
        return f"a text of {len(value)} characters"
    return "nothing" if value is None else orjson.dumps(value).decode()


def name_of(part: Mapping[str, Any]) -> str:
    """Return words such as "the record `accepted`" or "the message `assign` to t3"."""
    match part:
        case {"kind": "emit", "record": {"kind": kind}}:
            return f"the record `{kind}`"
        case {"kind": "send", "msg": {"kind": kind}, "to": to}:
            return f"the message `{kind}` to {to}"
        case {"kind": kind}:
            return f"`{kind}`"
    return f"an entry with {in_words([*part])}"
