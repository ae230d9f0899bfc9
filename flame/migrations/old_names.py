"""The names that four settings had up to release 0.13.

Users may still write and read them. Fingerprints and digests hash them, so stored runs stay valid.
"""

from collections.abc import Mapping
from functools import cache
from typing import Any, TypeVar

T = TypeVar("T")

NEW_NAMES = {
    "Condition": {"trainers": "clients", "goal": "buffer_size", "wan": "network"},
    "StopRules": {"commits": "rounds"},
}
"""Today's name for each old one, by the class that has the setting."""
OF_A_DUMP = {
    "Condition": ("commit_order", "pacing", "staleness_unit"),
    "StopRules": ("accepts", "cpu_s", "wall_s"),
}
"""Keys that mark a dump. The last follows the renamed ones, also if the dump was sorted."""


@cache
def new_names(kind: type) -> Mapping[str, str]:
    """Return the part of `NEW_NAMES` for a class, which is empty for most."""
    owners = (base.__name__ for base in kind.__mro__ if base.__module__.startswith("flame.config."))
    return next((NEW_NAMES[owner] for owner in owners if owner in NEW_NAMES), {})


def under_old_names(by_name: Mapping[str, T], names: Mapping[str, str]) -> dict[str, T]:
    """names: a part of `NEW_NAMES`."""
    old_names = {new: old for old, new in names.items()}
    return {old_names.get(name, name): value for name, value in by_name.items()}


def as_hashed(plain: Mapping[str, Any]) -> dict[str, Any]:
    """Return plain settings of a condition with the keys that fingerprints have."""
    hashed = under_old_names(plain, NEW_NAMES["Condition"])
    if isinstance(stop := hashed.get("stop"), Mapping):
        hashed["stop"] = under_old_names(stop, NEW_NAMES["StopRules"])
    return hashed


def without_overwritten(given: Mapping[str, T], owner: str) -> dict[str, T]:
    """Drop the entries of a dump over which a program has written their old names."""
    keys, marks = [*given], OF_A_DUMP[owner]
    dumped = keys[: keys.index(marks[-1])] if given.keys() >= {*marks} else []
    replaced = {new for old, new in NEW_NAMES[owner].items() if old in given and new in dumped}
    return {name: value for name, value in given.items() if name not in replaced}


def renamed_state(kind: type, state: dict[str, Any]) -> dict[str, Any]:
    """Return the pickled state of a model with today's names."""
    if not (names := new_names(kind)):
        return state
    values = {names.get(name, name): value for name, value in state["__dict__"].items()}
    given = {names.get(name, name) for name in state["__pydantic_fields_set__"]}
    return state | {"__dict__": values, "__pydantic_fields_set__": given}
