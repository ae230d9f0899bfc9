"""Running sums that replace the uploads of a cycle, so that large ones needn't wait in memory.

They add in the same order as `weighted_mean` and `half_variance`, and give the same bits.
"""

import numpy as np

from flame.config.condition import Condition
from flame.methods.method import Method, Upload
from flame.policies.rate import CohortRate
from flame.policies.select import CohortRule
from flame.vectors import Vector

LARGE = 1 << 20
"""Number of parameters from which uploads are summed as they come, and are added at a time."""
COPIES = 6
"""The three sums, in float64, take as much memory as so many uploads."""


def sums_for(condition: Condition, size: int) -> "Sums | None":
    """Return sums if they save memory for so many parameters, and nothing needs single uploads."""
    is_useful = (
        size >= LARGE
        and condition.goal > COPIES
        and type(condition.method).merge is Method.merge
        and condition.aggregate.type == "mean"
        and condition.commit[0].type == "agg_goal"
        and condition.sizes.type == "static"
        and not isinstance(condition.select, CohortRule)
        and not (condition.rate.wants_running or isinstance(condition.rate, CohortRate))
        and not (condition.changes or condition.payload.down.keeps)
    )
    return Sums(condition.method, condition.goal) if is_useful else None


class Sums:
    """The sums of one cycle after the other, each of `goal` uploads."""

    def __init__(self, method: Method, goal: int) -> None:
        self._method, self._goal = method, goal
        self._shares: list[float] = []
        self._sums: dict[str, Vector] = {}

    def add(self, upload: Upload) -> None:
        """Add an upload, and take its vector from it."""
        delta, share = upload.delta, self._method.share(upload)
        if not self._sums:
            self._sums = {name: np.zeros(delta.shape) for name in ("first", "second", "weighted")}
        self._sums["first" if len(self._shares) < self._goal // 2 else "second"] += delta
        for start in range(0, len(delta), LARGE):
            part = slice(start, start + LARGE)
            self._sums["weighted"][part] += (upload.rate * share) * delta[part].astype(np.float64)
        self._shares.append(share)
        upload.delta = np.empty(0, delta.dtype)
        upload.sent = {name: each for name, each in upload.sent.items() if name == "buffers"}

    def take_variance(self) -> float:
        """Return V of the full cycle. This uses up its sums, so call it once."""
        gap, second = self._sums.pop("first"), self._sums.pop("second")
        gap /= self._goal // 2
        second /= self._goal - self._goal // 2
        gap -= second
        gap *= gap
        return float(np.add.reduce(gap) / (2 * gap.size))

    def take_mean(self) -> Vector:
        """Return G (p,) in float64, and begin the next cycle."""
        total = self._sums.pop("weighted")
        total /= sum(self._shares) or 1.0
        self._shares = []
        return total
