"""Two values that differ, in words that show how."""

import re
from math import isclose
from typing import Any

from flame.telemetry.mismatch import Mismatch, in_words
from parity.evidence import Pair, Run

DIGEST = re.compile(r"(?:r|xx)?[0-9a-f]{16,}")
LAST_DIGITS = 1e-6
"""A relative difference of about eight steps of a 32-bit float."""


def both_in_words(pair: Pair, found: Mismatch) -> tuple[str, str]:
    """Return both values, with as few digits as show the difference."""
    first, second = found.one, found.two
    if isinstance(first, list) and isinstance(second, list) and in_words(first) == in_words(second):
        start = next((n for n, each in enumerate(first) if [each] != second[n : n + 1]), len(first))
        return (
            f"{in_words(first[start:])} from place {start}",
            f"{in_words(second[start:])} from place {start}",
        )
    if all(isinstance(each, str) and DIGEST.fullmatch(each) for each in (first, second)):
        return _digest(pair, first), _digest(pair, second)
    is_time = str(found.path[-1]).endswith("_ns")
    texts = ((_text(first, is_time, n), _text(second, is_time, n)) for n in (4, 8, 12, 17))
    return next((both for both in texts if both[0] != both[1]), (in_words(first), in_words(second)))


def name_digests(pair: Pair, text: str) -> str:
    """Return a text in which each quoted digest is the name of a model, or short."""
    return re.sub(f'"({DIGEST.pattern})"', lambda found: _digest(pair, found[1]), text)


def last_digits(found: Mismatch) -> str | None:
    """Return a sentence if two numbers differ no more than rounding makes them."""
    one, two = found.one, found.two
    are_floats = isinstance(one, float) and isinstance(two, float)
    if not (are_floats and isclose(one, two, rel_tol=LAST_DIGITS)):
        return None
    share = abs(one - two) / max(abs(one), abs(two))
    return (
        f"The values differ only in their last digits (by {share:.0e} of their size), which"
        " points at the order of a sum, or at rounding."
    )


def _text(value: Any, is_time: bool, digits: int) -> str:
    if is_time and isinstance(value, list):
        return " to ".join(_text(each, is_time, digits) for each in value)
    if is_time and isinstance(value, int):
        return f"{value / 1e9:.{digits}g} s"
    return f"{value:.{digits}g}" if isinstance(value, float) else in_words(value)


def _digest(pair: Pair, digest: str) -> str:
    """A version names a model only if it is the same model in both runs."""
    one, two = (run.derived(_versions).get(digest) for run in pair.runs)
    is_shared = one is not None and one == two
    return f"the model of version {one}" if is_shared else f"digest {digest[:8]}"


def _versions(run: Run) -> dict[str, int]:
    """Return the first version of each recorded model, by its digest."""
    versions = dict.fromkeys(run.frame("run_meta")["init"], 0)
    for digest, before in run.rounds.filter("committed").select("model", "model_version").rows():
        versions.setdefault(digest, before + 1)
    return versions
