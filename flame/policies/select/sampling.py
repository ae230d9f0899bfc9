"""Takes some of the clients: those with the highest scores, or a weighted sample.

That is drawn without replacement, by exponential races (Efraimidis and Spirakis, IPL 2006).

Each name gets u, uniform in (0, 1) and derived from its name. The `size` names with the largest
ln(u) / weight win. This has the distribution of `numpy.random.choice(..., replace=False, p=...)`,
but the result doesn't depend on the order of the names.
"""

from collections.abc import Iterator, Mapping
from heapq import nlargest

import numpy as np

from flame.core.rng import derive
from flame.policies.select.view import SelectView
from flame.telemetry.records import Score
from flame.tensors.client_draws import Texts, derive_by_name
from flame.vectors import Vector

MIN_WEIGHT = 1e-12
"""Weight used for zero weights: such names are drawn last."""


def draw_by_samples(view: SelectView, size: int, *path: int | str) -> list[str]:
    """Return up to `size` free clients, drawn by their number of samples."""
    drawn = draw_places(view.free_texts(), view.free_samples(), size, view.seed, *path)
    return [view.free[place] for place in drawn]


def draw_places(names: Texts, weights: Vector, size: int, seed: int, *path: int | str) -> list[int]:
    """Return the places of up to `size` names, in the order of the draw. names, weights: (n,)."""
    if size <= 0 or not len(names):
        return []
    uniform = (derive_by_name(names, seed, *path) + 1.0) / 2.0**64
    races = np.log(uniform) / np.maximum(weights, MIN_WEIGHT)
    best: list[int] = np.flatnonzero(races >= nth_largest(races, size)).tolist()
    return sorted(best, key=lambda place: (races[place], names[place]), reverse=True)[:size]


def nth_largest(values: Vector, n: int) -> float:
    """Return the n-th largest value, counted from 1; the smallest if there are fewer."""
    place = max(0, len(values) - n)
    return float(np.partition(values, place)[place])


# ---- Selects the clients with the highest scores.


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
