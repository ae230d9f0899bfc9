"""Few labels per client: samples are sorted by label and cut into shards of equal size (McMahan et
al., AISTATS 2017, section 3).
"""

from typing import Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import PositiveInt

from flame.policies.partition.rule import (
    Positions,
    Remainder,
    cut,
    generator,
    mix_labels,
    piles_by_label,
)
from flame.policies.policy import Policy


class Shards(Policy):
    """per_client: number of random shards per client.
    remainder: with `last`, the longer shards are dealt like all others, so sizes may differ by
        `per_client`.
    """

    type: Literal["shards"] = "shards"
    per_client: PositiveInt = 2
    remainder: Remainder = "spread"

    def deal(self, labels: NDArray[np.integer], clients: int, seed: int) -> list[Positions]:
        """Split all samples."""
        count = clients * self.per_client
        drawn = generator(seed, "shards").permutation(count).reshape(clients, -1)
        sizes = np.full(count, len(labels) // count)
        longer = drawn.T.ravel() if self.remainder == "spread" else np.arange(count)
        sizes[longer[: len(labels) % count]] += 1
        shards = cut(np.concatenate(piles_by_label(labels, seed)), sizes)
        return mix_labels([np.concatenate([shards[each] for each in own]) for own in drawn], seed)
