"""Unequal sizes with the same mix of labels."""

from typing import Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import NonNegativeFloat, PositiveInt

from flame.policies.partition.rule import Positions, cut, generator, round_shares
from flame.policies.policy import Policy


class UnequalSizes(Policy):
    """law: sizes follow a `lognormal` distribution, or a `power` of the client's rank. spread:
    standard deviation of the logarithm, or the exponent; with 0 all sizes are equal.
    min_samples: minimum per client; the rest is split by the law.
    """

    type: Literal["sizes"] = "sizes"
    law: Literal["lognormal", "power"] = "lognormal"
    spread: NonNegativeFloat = 1.0
    min_samples: PositiveInt = 1

    def deal(self, labels: NDArray[np.integer], clients: int, seed: int) -> list[Positions]:
        """Split all samples. Raises ValueError if there are too few."""
        free = len(labels) - clients * self.min_samples
        if free < 0:
            raise ValueError(
                f"{len(labels)} samples aren't enough for {self.min_samples} for each of {clients}"
                " clients (`partition.min_samples`)"
            )
        random = generator(seed, "sizes")
        weights = (
            np.exp(self.spread * random.standard_normal(clients))
            if self.law == "lognormal"
            else (1.0 + random.permutation(clients)) ** -self.spread
        )
        sizes = self.min_samples + round_shares(weights / weights.sum(), free)
        order = generator(seed, "uniform").permutation(len(labels)).astype(np.int64)
        return cut(order, sizes)
