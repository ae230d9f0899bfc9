"""How the conditions of earlier releases name a plug-in and its code."""

from collections.abc import Iterable
from hashlib import blake2b


def first_digest_of(source: bytes) -> str:
    """Return the `source` that versions up to 0.3 gave a plug-in: of the bytes of its own file."""
    return blake2b(source, digest_size=6).hexdigest()


def equal_digests(pairs: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    """Return all digests that a script's class has had, for each one. pairs: of equal ones."""
    groups = dict[str, set[str]]()
    for one, other in pairs:
        group = groups.get(one, {one}) | groups.get(other, {other})
        groups |= dict.fromkeys(group, group)
    return {one: sorted(its) for one, its in groups.items()}


def shipped_place(place: str) -> str:
    """Conditions from a checkout of version 0.2 name examples as `flame/examples/...`."""
    return place.removeprefix("flame/")
