"""Finds the switches for old runs that a condition has on."""

from collections.abc import Iterator

from flame.config.condition import Condition
from flame.migrations.added import LEGACY


def legacy_settings(condition: Condition) -> frozenset[str]:
    """Return the settings in which a condition does what flame did before a correction.

    All stored runs have that of `accounting`, so `flame.telemetry.accounting` says where it acts.
    """

    def found_in(plain: object) -> Iterator[str]:
        if isinstance(plain, dict):
            yield from (name for name in LEGACY if plain.get(name) == "legacy")
            plain = [*plain.values()]
        for inner in plain if isinstance(plain, list) else ():
            yield from found_in(inner)

    return frozenset(found_in(condition.model_dump(mode="json", exclude={"accounting"})))


def corrections_between(one: frozenset[str], other: frozenset[str]) -> str | None:
    """Name the `legacy_settings` that only one of two runs has. No fingerprint shows them."""
    if one == other:
        return None
    names = ", ".join(f"`{name}: legacy`" for name in sorted(one ^ other))
    return f"other behaviour, so results may differ (only one has {names}; see docs/upgrading.md)"
