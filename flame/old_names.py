"""The older names of four settings, which users may still write and read."""

from collections.abc import Mapping
from functools import cache

NEW_NAMES = {
    "Condition": {"trainers": "clients", "goal": "buffer_size", "wan": "network"},
    "StopRules": {"commits": "rounds"},
}
"""Today's name for each old one, by the class that has the setting."""


@cache
def new_names(kind: type) -> Mapping[str, str]:
    """Return the part of `NEW_NAMES` for a class, which is empty for most."""
    owners = (base.__name__ for base in kind.__mro__ if base.__module__.startswith("flame.config."))
    return next((NEW_NAMES[owner] for owner in owners if owner in NEW_NAMES), {})
