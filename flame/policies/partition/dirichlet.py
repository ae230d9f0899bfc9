"""Unequal labels and sizes: each label is split among the clients by a Dirichlet draw (NIID-Bench:
Li et al., ICDE 2022; Yurochkin et al., ICML 2019).
"""

from typing import Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import PositiveFloat, PositiveInt

from flame.policies.partition.rule import Positions, deal_piles, generator, piles_by_label
from flame.policies.policy import Policy

DRAWS = 10_000
"""Number of draws, about three seconds, after which the split is reported as impossible."""


class Dirichlet(Policy):
    """alpha: the smaller, the more skewed. min_samples: minimum per client; shares are drawn again
    until it is met.

    A client that has 1/N of all samples gets none of the remaining labels.
    """

    type: Literal["dirichlet"] = "dirichlet"
    alpha: PositiveFloat = 0.5
    min_samples: PositiveInt = 10

    def deal(self, labels: NDArray[np.integer], clients: int, seed: int) -> list[Positions]:
        """Split all samples. Raises ValueError if no draw gives each client enough."""
        piles = piles_by_label(labels, seed)
        return deal_piles(piles, self._counts([len(pile) for pile in piles], clients, seed), seed)

    def _counts(self, sizes: list[int], clients: int, seed: int) -> NDArray[np.int64]:
        """Return how many samples of each label each client gets, (labels, clients)."""
        for draw in range(DRAWS if clients * self.min_samples <= sum(sizes) else 0):
            random, held, counts = generator(seed, "dirichlet", draw), np.zeros(clients), []
            for size in sizes:
                shares = random.dirichlet(np.full(clients, self.alpha))
                shares[held >= sum(sizes) / clients] = 0
                if not shares.sum():  # a small alpha can give every share to clients that are full
                    break
                ends = (np.cumsum(shares / shares.sum()) * size).astype(np.int64)[:-1]
                counts.append(np.diff(ends, prepend=0, append=size))
                held += counts[-1]
            else:
                if held.min() >= self.min_samples:
                    return np.array(counts)
        raise ValueError(
            f"no draw with alpha {self.alpha:g} gives each of {clients} clients {self.min_samples}"
            f" of {sum(sizes)} samples (`partition.min_samples`)"
        )
