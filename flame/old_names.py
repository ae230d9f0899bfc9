"""The older names of four settings, which users may still write and read."""

from collections.abc import Mapping
from functools import cache

NEW_NAMES = {
    "Condition": {"trainers": "clients", "goal": "buffer_size", "wan": "network"},
    "StopRules": {"commits": "rounds"},
}
"""Today's name for each old one, by the class that has the setting."""
OF_A_DUMP = {
    "Condition": ("commit_order", "pacing", "staleness_unit"),
    "StopRules": ("rule_reads", "wall_s"),
}
"""Keys that mark a dump. The last follows the renamed ones, also if the dump was sorted."""


@cache
def new_names(kind: type) -> Mapping[str, str]:
    """Return the part of `NEW_NAMES` for a class, which is empty for most."""
    owners = (base.__name__ for base in kind.__mro__ if base.__module__.startswith("flame.config."))
    return next((NEW_NAMES[owner] for owner in owners if owner in NEW_NAMES), {})


def without_overwritten[T](given: Mapping[str, T], owner: str) -> dict[str, T]:
    """Drop the entries of a dump over which a program has written their old names."""
    keys, marks = [*given], OF_A_DUMP[owner]
    dumped = keys[: keys.index(marks[-1])] if given.keys() >= {*marks} else []
    replaced = {new for old, new in NEW_NAMES[owner].items() if old in given and new in dumped}
    return {name: value for name, value in given.items() if name not in replaced}
