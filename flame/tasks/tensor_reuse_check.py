"""Finds out whether a model shares tensors with an earlier one, as with a cached backbone.

Each run puts the first values back. But random ones are those of the first run's seed.
"""

import weakref
from collections.abc import Collection

SEEN: set[int] = set()
"""The id of each trained tensor of this process, while it is alive."""


def were_seen(tensors: Collection[object]) -> bool:
    """Remember a model's tensors. Returns whether an earlier model had one of them."""
    new = {id(each): each for each in tensors if id(each) not in SEEN}
    SEEN.update(new)
    for key, each in new.items():
        weakref.finalize(each, SEEN.remove, key)
    return any(id(each) not in new for each in tensors)
