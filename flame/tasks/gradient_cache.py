"""Keeps gradients for as long as a model version is worked on.

All cycles of a bin ask a client for the gradient of the same samples at the same weights. Reusing
it must never change a result, so a gradient is kept only if nothing random went into it:

- A computation that draws from a global generator (a random transform, dropout that stays on) isn't
  kept.
- Other generators can't be watched. So the 1st, 8th, 64th, ... reuse is computed again, and a
  difference ends all reuse.

A simulation sends a client's work to the process that has its gradient. None is kept if the
selector needs the training accuracy.
"""

from collections import OrderedDict
from functools import cached_property
from typing import Any

import numpy as np
from blake3 import blake3
from numpy.typing import NDArray

from flame.tasks.generators import generator_states
from flame.tasks.task import Objective, OpenTask, Rows
from flame.vectors import Vector

MOST_BYTES = 256 << 20
"""Memory for gradients in one process. The latest one is kept even if it is larger."""
MOST_GRADIENTS = 4096
VERIFY_FACTOR = 8

LossesAndGradient = tuple[Vector, Vector]


class GradientCache:
    """The most recently used gradients of one task.

    computed, reused: how many gradients were.
    """

    def __init__(self, task: OpenTask) -> None:
        self.task = task
        self.computed = self.reused = 0
        self._kept = OrderedDict[bytes, LossesAndGradient]()
        self._verify_after = 0
        self._is_repeatable = True

    def objective(self, rows: Rows) -> Objective:
        """Return the task's objective on these samples, with a gradient that may be reused."""
        return _CachedObjective(self, rows)

    def counts(self) -> dict[str, int]:
        """Return hits and misses; nothing if the method doesn't use the cache."""
        if not self.computed:
            return {}
        return {"gradient_hits": self.reused, "gradient_misses": self.computed}

    def clear(self) -> None:
        """Forget all gradients."""
        self._kept.clear()

    def _gradient(self, objective: "_CachedObjective", theta: Vector) -> LossesAndGradient:
        key = _digest(objective.rows, theta, self.task.buffers())
        kept = self._kept.get(key)
        if kept is not None and self.reused != self._verify_after:
            self.reused += 1
            self._kept.move_to_end(key)
            return kept

        before = generator_states(self.task.facts.device)
        is_fresh = not objective.has_read_samples
        found = objective.plain.gradient(theta)
        has_drawn = generator_states(self.task.facts.device) != before
        self.computed += 1
        if kept is not None:
            self._verify(kept, found)
        elif is_fresh and not has_drawn and self._is_repeatable:
            self._keep(key, found)
        return found

    def _verify(self, kept: LossesAndGradient, found: LossesAndGradient) -> None:
        self._verify_after = VERIFY_FACTOR * self._verify_after or VERIFY_FACTOR
        if _digest(*kept) != _digest(*found):
            self._is_repeatable = False
            self.clear()

    def _keep(self, key: bytes, found: LossesAndGradient) -> None:
        # A task may return views of memory that its next computation overwrites.
        losses, gradient = found[0].copy(), found[1].copy()
        losses.flags.writeable = gradient.flags.writeable = False
        self._kept[key] = losses, gradient
        room = max(1, min(MOST_GRADIENTS, MOST_BYTES // gradient.nbytes))
        while len(self._kept) > room:
            self._kept.popitem(last=False)


class _CachedObjective:
    """Reads its samples only if something has to be computed."""

    def __init__(self, cache: GradientCache, rows: Rows) -> None:
        self._cache, self.rows = cache, rows
        self.has_read_samples = False

    @cached_property
    def plain(self) -> Objective:
        self.has_read_samples = True
        return self._cache.task.objective(self.rows)

    def gradient(self, theta: Vector, *, recompute: bool = False) -> LossesAndGradient:
        if recompute:
            return self.plain.gradient(theta, recompute=True)
        return self._cache._gradient(self, theta)

    def losses(self, theta: Vector) -> Vector:
        return self.plain.losses(theta)

    def jvp(self, theta: Vector, probes: NDArray[np.float64]) -> tuple[Vector, Vector]:
        return self.plain.jvp(theta, probes)

    def hits(self, theta: Vector) -> NDArray[np.bool_]:
        return self.plain.hits(theta)


def _digest(*arrays: NDArray[Any] | None) -> bytes:
    hasher = blake3()
    for array in arrays:
        if array is not None:
            hasher.update(f"{array.dtype.str}{array.shape}".encode())
            hasher.update(np.ascontiguousarray(array).view(np.uint8).data)
    return hasher.digest()
