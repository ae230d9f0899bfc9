"""REFL's weights: fresh updates count fully, stale ones by age and by their distance from the fresh
ones (Abdelmoniem et al., EuroSys'23, and its code).

    w = 1                                                            fresh
    w = (1 - b) / (s + 1) + b (1 - exp(-L / Lmax) / exp_divisor)     stale

L is the squared distance by which the stale update would move the mean of the fresh ones. This is
the same fraction of its own distance for all of them, so that distance is used. Without fresh
updates L is 0.

The weights are divided by their mean, so that with `shares: uniform` the aggregate is sum(w x
update) / sum(w). A fresh update can therefore have a rate above 1.
"""

from collections.abc import Sequence
from math import exp
from typing import Annotated, ClassVar, Literal

import numpy as np
from pydantic import Field

from flame.policies.policy import Policy
from flame.policies.rate.view import CohortRate, RatedUpload, RateView, Weight
from flame.policies.traits import Trait, declares
from flame.vectors import norm


@declares(Trait.BY_AGE)
class Refl(Policy, CohortRate):
    """b: weight of the distance for a stale update.
    exp_divisor: 1 in the paper and in its authors' experiments; 10 is their parser's default.
    """

    wants_running: ClassVar[bool] = False
    type: Literal["refl"] = "refl"
    b: Annotated[float, Field(ge=0, le=1)] = 0.35
    exp_divisor: Annotated[float, Field(ge=1)] = 1.0

    def weigh(self, view: RateView) -> Weight:
        """Return the part of the weight that depends on age. The rest is known when the cycle
        closes.
        """
        age = (1 - self.b) / (view.staleness + 1) if view.staleness > 0 else 1.0
        return Weight(age, {"staleness": age})

    def weigh_cohort(self, cohort: Sequence[RatedUpload]) -> list[float]:
        """Return the weights of a cycle's updates, divided by their mean."""
        far = self._distances(cohort)
        most = max(far, default=0.0) or 1.0
        weights = [
            each.rate
            + (self.b * (1 - exp(-gap / most) / self.exp_divisor) if each.staleness > 0 else 0)
            for each, gap in zip(cohort, far, strict=True)
        ]
        mean = sum(weights) / len(weights)
        return [weight / mean for weight in weights]

    def _distances(self, cohort: Sequence[RatedUpload]) -> list[float]:
        """Return the squared distance of each stale update from the mean of the fresh ones."""
        fresh = [each.delta for each in cohort if each.staleness <= 0]
        if not fresh:
            return [0.0] * len(cohort)
        mean = np.mean(fresh, axis=0, dtype=np.float64)
        return [norm(each.delta - mean) ** 2 if each.staleness > 0 else 0.0 for each in cohort]
