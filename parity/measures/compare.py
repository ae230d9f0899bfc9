"""Values that differ between two runs, as text."""

from collections.abc import Mapping, Sequence
from typing import TypeGuard

SHOWN = 5
"""How many differences are written out."""
MEMBERS = 8
"""How many elements of a list are written out."""


def mismatch(wrong: int, n: int, what: str) -> str:
    """Return text such as `3 of 47 cycles differ (6.4 %)`."""
    return (
        f"{wrong} of {n} {what} {'differs' if wrong == 1 else 'differ'}"
        f" ({100 * wrong / max(1, n):.1f} %)"
    )


def same(one: object, two: object) -> bool:
    """Return whether two values are equal. NaN equals NaN."""
    return one == two or (one != one and two != two)  # noqa: PLR0124


def show(value: object) -> str:
    """Return a value as text: `-` for None, lists in brackets without commas."""
    if value is None:
        return "-"
    if isinstance(value, Mapping):
        return ", ".join(f"{key} {show(item)}" for key, item in value.items())
    if _is_list(value):
        return f"[{' '.join(show(item) for item in value)}]"
    return str(value)


def show_both(real: Sequence[object], sim: Sequence[object]) -> tuple[str, str]:
    """Return two lists as text. Long lists are cut so that the first difference is visible."""
    if max(len(real), len(sim)) <= MEMBERS:
        return show(real), show(sim)
    parted = next(
        (place for place, (one, two) in enumerate(zip(real, sim, strict=False)) if one != two),
        min(len(real), len(sim)),
    )
    start = max(0, parted - 2)
    return _part(real, start), _part(sim, start)


def _part(members: Sequence[object], start: int) -> str:
    inside = " ".join(show(member) for member in members[start : start + MEMBERS])
    after = f" ... of {len(members)}" if start + MEMBERS < len(members) else ""
    return f"[{'... ' if start else ''}{inside}{after}]"


def describe_difference(real: object, sim: object) -> str:
    """Return both values as text; of two mappings only the first keys that differ."""
    if isinstance(real, Mapping) and isinstance(sim, Mapping):
        keys = [key for key in real if not same(real[key], sim.get(key))][:SHOWN]
        return "; ".join(f"{key} {describe_difference(real[key], sim.get(key))}" for key in keys)
    if _is_list(real) and _is_list(sim):
        real, sim = show_both(real, sim)
    return f"real {show(real)}   sim {show(sim)}"


def _is_list(value: object) -> TypeGuard[Sequence[object]]:
    return isinstance(value, Sequence) and not isinstance(value, str)
