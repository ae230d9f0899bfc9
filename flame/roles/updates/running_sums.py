"""Sums a cycle's updates as they arrive, so that large ones needn't wait in memory.

The sums add in the same order as `weighted_mean` and `half_variance`, and give the same bits. Long
vectors are added in a thread beside the next job, and the next use of the sums waits for that.

The updates are kept instead if they are at most six, at most 16 with 256 MiB in all, or within 4
MiB; and if their number can vary, or the condition has `changes`.
"""

from functools import partial
from typing import Any

import numpy as np
from numpy.typing import DTypeLike

from flame.config.condition import Condition
from flame.config.rounds import may_close_short, straggler_rule
from flame.methods.algorithm import Algorithm
from flame.methods.baselines.scaffold import Scaffold
from flame.methods.method import Method, Upload
from flame.policies.rate import CohortRate
from flame.policies.select import CohortRule
from flame.system.thread_pool import Background
from flame.tensors import vector_loops
from flame.vectors import Vector, are_sparse, blocks, elementwise, sparse_blocks, sum_of_squares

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
        self._adding: Background[dict[str, Vector]] | None = None

    def __getstate__(self) -> dict[str, Any]:
        self._finish_adding()
        return vars(self)

    def add(self, upload: Upload) -> None:
        """Add an update to the sums, and remove its vector from `upload` to free the memory."""
        self._finish_adding()
        delta, share = upload.delta, self._method.share(upload)
        half = "first" if len(self._shares) < self._goal // 2 else "second"
        self._waiting.append((delta, upload.rate * share, half))
        is_full = len(self._waiting) == TOGETHER or len(self._waiting) * len(delta) > MOST_WAITING
        # A user's `decode` may use its array again, and a sparse upload gains nothing by waiting.
        if delta.flags.writeable or are_sparse(delta):
            self._add_all()
        elif is_full:
            self._begin_adding()
        for name in SUMMED[type(self._method).merge]:
            total = self._sum(name, len(upload.sent[name]))
            total += upload.sent[name]
        self._shares.append(share)
        upload.delta = np.empty(0, delta.dtype)
        upload.sent = {name: each for name, each in upload.sent.items() if name == "buffers"}

    def _begin_adding(self) -> None:
        waiting, self._waiting = self._waiting, []
        deltas, weights, halves = zip(*waiting, strict=True)
        if not are_sparse(*deltas) and vector_loops.suits(*deltas):
            totals = {
                "weighted": vector_loops.Sum(deltas, weights, first=self._sums.get("weighted"))
            }
            for name in dict.fromkeys(halves):
                own = [delta for delta, _, half in waiting if half == name]
                totals[name] = vector_loops.Sum(own, first=self._sums.get(name))
            self._adding = Background(partial(vector_loops.wide, totals))
            return
        weighted, *plains = (self._sum(name, len(deltas[0])) for name in ("weighted", *halves))
        for part in sparse_blocks(deltas, weights) or blocks(len(weighted)):
            for delta, weight, plain in zip(deltas, weights, plains, strict=True):
                wide = delta[part].astype(np.float64)
                plain[part] += wide
                wide *= weight
                weighted[part] += wide

    def _finish_adding(self) -> None:
        adding, self._adding = self._adding, None
        if adding is not None:
            self._sums |= adding.result()

    def _add_all(self) -> None:
        self._finish_adding()
        if self._waiting:
            self._begin_adding()
            self._finish_adding()

    def _sum(self, name: str, size: int) -> Vector:
        if name not in self._sums:
            self._sums[name] = np.zeros(size, np.float64)
        return self._sums[name]

    def take_variance(self) -> float | None:
        """Return the `half_variance` of the cycle's updates. Call it once, as it uses up two sums.

        Returns None if the cycle has fewer than `goal` updates, for which its halves were cut.
        """
        self._add_all()
        first, second = self._sums.pop("first"), self._sums.pop("second", None)
        if second is None or len(self._shares) < self._goal:
            return None
        half, rest = self._goal // 2, self._goal - self._goal // 2
        if vector_loops.suits(first, second, dtype=np.float64):
            means = (
                vector_loops.Sum(first=first, divisor=half),
                vector_loops.Sum(first=second, divisor=rest),
            )
            return vector_loops.squares_of_gap(*means) / (2 * first.size)
        return sum_of_squares(lambda a, b: a / half - b / rest, first, second) / (2 * first.size)

    def take_mean(self, dtype: DTypeLike) -> tuple[Vector, dict[str, Vector]]:
        """Return the weighted mean update (p,) and the sums of the other arrays, and start anew."""
        self._add_all()
        sums, shares = self._sums, sum(self._shares) or 1.0
        self._sums, self._shares = {}, []
        weighted = sums.pop("weighted")
        if dtype == np.float32 and vector_loops.suits(weighted, dtype=np.float64):
            return vector_loops.rounded(vector_loops.Sum(first=weighted, divisor=shares)), sums
        return elementwise(lambda part: (part / shares).astype(dtype), weighted), sums
