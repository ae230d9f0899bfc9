"""Selects the clients with the highest scores."""

from collections.abc import Iterator, Mapping
from heapq import nlargest

import numpy as np

from flame.core.rng import derive
from flame.policies.select.view import SelectView
from flame.telemetry.records import Score
from flame.tensors.draws import derive_by_name


def best(scores: Mapping[str, float], want: int, view: SelectView) -> tuple[Score, ...]:
    """Return up to `want` clients, sorted by name. Ties are broken at random."""

    def key(node: str) -> tuple[float, int]:
        return scores[node], derive(view.seed, "select", view.ordinal, "tie", node)

    return tuple(
        Score(node, "exploit", scores[node], scores[node], 0.0, 1.0)
        for node in sorted(nlargest(want, scores, key=key))
    )


def winners_of_ties(view: SelectView) -> Iterator[str]:
    """Yield the free clients in the order in which `best` takes those with equal scores."""
    ties = derive_by_name(view.free_texts(), view.seed, "select", view.ordinal, "tie")
    return (view.free[place] for place in np.argsort(ties)[::-1])
