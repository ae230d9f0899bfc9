"""What the checks share: comparing numbers, and saying what was left out."""

from collections import Counter
from math import isclose
from typing import Any

from flame.policies.plugins import UnloadedPolicy

EQUAL = 1e-9


def is_users(policy: Any) -> bool:
    return isinstance(policy, UnloadedPolicy)


def is_close(one: float | None, other: float | None) -> bool:
    if one is None or other is None:
        return one is other
    return isclose(one, other, rel_tol=EQUAL, abs_tol=EQUAL)


def number(value: float | None) -> str:
    return "none" if value is None else f"{value:.9g}"


class Unchecked(Counter[str]):
    """Counts what a check had to leave out, by reason."""

    def add(self, why: str) -> None:
        self[why] += 1

    def add_users(self, setting: str, policy: Any) -> None:
        self.add(f"`{setting}: {policy.type}` is your own code")

    def note(self, effect: str = "") -> str:
        """Return the note of a result. effect: what the setting was seen to do."""
        left_out = [f"{count} not checked: {why}" for why, count in self.items()]
        return "; ".join(filter(None, (effect, *left_out)))
