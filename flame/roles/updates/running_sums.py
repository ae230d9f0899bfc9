"""Sums a cycle's updates as they arrive, so that large ones needn't wait in memory.

The sums add in the same order as `weighted_mean` and `half_variance`, and give the same bits.

The updates are kept instead if they are at most six, at most 16 with 256 MiB in all, or within 4
MiB; and if their number can vary, or the condition has `changes`.
"""

import numpy as np
from numpy.typing import DTypeLike

from flame.config.condition import Condition
from flame.config.rounds import may_close_short, straggler_rule
from flame.methods.algorithm import Algorithm
from flame.methods.baselines.scaffold import Scaffold
from flame.methods.method import Method, Upload
from flame.policies.rate import CohortRate
from flame.policies.select import CohortRule
from flame.vectors import Sum, Vector, accumulate

LARGE = 1 << 20
"""A cycle's updates are summed as they come only if they have at least so many values in all."""
COPIES = 6
"""The three sums, in float64, take as much memory as so many updates."""
FEW, FEW_KEPT = 16, 64
"""Up to FEW updates are kept, which is faster, unless they have FEW_KEPT times LARGE values."""
TOGETHER, MOST_WAITING = 4, 1 << 25
"""One pass adds up to TOGETHER updates; fewer, once they have over MOST_WAITING values."""
SUMMED: dict[object, tuple[str, ...]] = {Method.merge: (), Scaffold.merge: ("change",)}
"""The `merge` functions that can work on sums, and the arrays that they need beside `delta`."""


def sums_for(condition: Condition, size: int) -> "Sums | None":
    """Return running sums for a model of this size; None if the updates are better kept."""
    is_useful = (
        size * condition.buffer_size >= LARGE * (FEW_KEPT if condition.buffer_size <= FEW else 1)
        and condition.buffer_size > COPIES
        and type(condition.method).merge in SUMMED
        and not isinstance(condition.method, Algorithm)
        and condition.aggregate.type == "mean"
        and condition.commit[0].type == "agg_goal"
        and condition.sizes.type == "static"
        and not isinstance(condition.select, CohortRule)
        and not (may_close_short(condition) or straggler_rule(condition) == "carry")
        and not (condition.rate.wants_running or isinstance(condition.rate, CohortRate))
        and not (condition.changes or condition.payload.down.keeps)
    )
    return Sums(condition.method, condition.buffer_size) if is_useful else None


class Sums:
    """The running sums of a cycle's updates: their weighted sum, and the plain sum of each half.

    goal: the number of updates that close a cycle.
    """

    def __init__(self, method: Method, goal: int) -> None:
        self._method, self._goal = method, goal
        self._shares: list[float] = []
        self._sums: dict[str, Vector] = {}
        self._waiting: list[tuple[Vector, float, str]] = []
        """The updates that aren't added yet, each with its weight and its half of the cycle."""

    def add(self, upload: Upload) -> None:
        """Add an update to the sums, and remove its vector from `upload` to free the memory."""
        delta, share = upload.delta, self._method.share(upload)
        half = "first" if len(self._shares) < self._goal // 2 else "second"
        self._waiting.append((delta, upload.rate * share, half))
        is_full = len(self._waiting) == TOGETHER or len(self._waiting) * len(delta) > MOST_WAITING
        if is_full or delta.flags.writeable:  # a user's `decode` may use its array again
            self._add_waiting()
        for name in SUMMED[type(self._method).merge]:
            if name not in self._sums:
                self._sums[name] = np.zeros(len(upload.sent[name]))
            self._sums[name] += upload.sent[name]
        self._shares.append(share)
        upload.delta = np.empty(0, delta.dtype)
        upload.sent = {name: each for name, each in upload.sent.items() if name == "buffers"}

    def _add_waiting(self) -> None:
        waiting, self._waiting = self._waiting, []
        if not waiting:
            return
        deltas, weights, halves = zip(*waiting, strict=True)
        sums = {"weighted": Sum(deltas, weights, first=self._sums.get("weighted"))}
        for name in dict.fromkeys(halves):
            own = [delta for delta, _, half in waiting if half == name]
            sums[name] = Sum(own, first=self._sums.get(name))
        self._sums |= zip(sums, accumulate([*sums.values()]), strict=True)

    def take_variance(self) -> float | None:
        """Return the `half_variance` of the cycle's updates. Call it once, as it uses up two sums.

        Returns None if the cycle has fewer than `goal` updates, for which its halves were cut.
        """
        self._add_waiting()
        first, second = self._sums.pop("first"), self._sums.pop("second", None)
        if second is None or len(self._shares) < self._goal:
            return None
        half, rest = self._goal // 2, self._goal - self._goal // 2
        gap = Sum(first=first, divisor=half).squared_distance(Sum(first=second, divisor=rest))
        return gap / (2 * first.size)

    def take_mean(self, dtype: DTypeLike) -> tuple[Vector, dict[str, Vector]]:
        """Return the weighted mean update (p,) and the sums of the other arrays, and start anew."""
        self._add_waiting()
        sums, shares = self._sums, sum(self._shares) or 1.0
        self._sums, self._shares = {}, []
        return Sum(first=sums.pop("weighted"), divisor=shares).rounded(dtype), sums
