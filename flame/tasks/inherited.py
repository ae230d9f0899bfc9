"""Finds the trained tensors that a model shares with an earlier one, such as a cached backbone."""

import weakref
from collections.abc import Mapping
from typing import Any

FIRST_NORMS: dict[int, str] = {}
"""The norm that each trained tensor of this process began with, by its id, while it is alive."""


def inherited_among(tensors: Mapping[str, Any]) -> dict[str, bool]:
    """Remember a model's tensors. Returns those known before, with whether each has changed."""
    norms = {id(each): repr(each.detach().float().norm().item()) for each in tensors.values()}
    known = {name: id(each) for name, each in tensors.items() if id(each) in FIRST_NORMS}
    for each in tensors.values():
        if id(each) not in FIRST_NORMS:
            FIRST_NORMS[id(each)] = norms[id(each)]
            weakref.finalize(each, FIRST_NORMS.pop, id(each))
    return {name: norms[key] != FIRST_NORMS[key] for name, key in known.items()}
