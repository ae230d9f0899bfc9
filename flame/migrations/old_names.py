"""Fingerprints, digests and pickles have the old names of four settings (`flame.old_names`)."""

from collections.abc import Mapping
from typing import Any

from flame.old_names import NEW_NAMES, new_names


def under_old_names[T](by_name: Mapping[str, T], names: Mapping[str, str]) -> dict[str, T]:
    """names: a part of `NEW_NAMES`."""
    old_names = {new: old for old, new in names.items()}
    return {old_names.get(name, name): value for name, value in by_name.items()}


def as_hashed(plain: Mapping[str, Any]) -> dict[str, Any]:
    """Return plain settings of a condition with the keys that fingerprints have."""
    hashed = under_old_names(plain, NEW_NAMES["Condition"])
    if isinstance(stop := hashed.get("stop"), Mapping):
        hashed["stop"] = under_old_names(stop, NEW_NAMES["StopRules"])
    return hashed


def renamed_state(kind: type, state: dict[str, Any]) -> dict[str, Any]:
    """Return the pickled state of a model with today's names."""
    if not (names := new_names(kind)):
        return state
    values = {names.get(name, name): value for name, value in state["__dict__"].items()}
    given = {names.get(name, name) for name in state["__pydantic_fields_set__"]}
    return state | {"__dict__": values, "__pydantic_fields_set__": given}
