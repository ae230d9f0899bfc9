"""A fixed number of labels per client (NIID-Bench: Li et al., ICDE 2022, "#C = k")."""

from typing import Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import PositiveInt

from flame.policies.partition.rule import Positions, deal_piles, piles_by_label
from flame.policies.policy import Policy
from flame.tensors.client_draws import derive_by_number, shuffle_each


class Labels(Policy):
    """per_client: number of labels per client.

    Client i has label i modulo the number of labels, and others at random. Clients with the same
    label share its samples equally. Samples of a label that no client has aren't used.
    """

    type: Literal["labels"] = "labels"
    per_client: PositiveInt = 2

    def deal(self, labels: NDArray[np.integer], clients: int, seed: int) -> list[Positions]:
        """Split all samples, except those of labels that no client has.

        Raises ValueError if there are fewer labels than `per_client`.
        """
        piles = piles_by_label(labels, seed)
        if self.per_client > len(piles):
            raise ValueError(
                f"each client needs {self.per_client} labels, but the data have {len(piles)}"
                " (`partition.per_client`)"
            )
        counts = np.zeros((len(piles), clients), np.int64)
        own = self._own_labels(len(piles), clients, seed)
        counts[own, np.arange(clients)[:, None]] = 1
        for pile, of_pile in zip(piles, counts, strict=True):
            owners = np.flatnonzero(of_pile)
            size, left = divmod(len(pile), max(len(owners), 1))
            of_pile[owners] = size + (np.arange(len(owners)) < left)
        return deal_piles(piles, counts, seed)

    def _own_labels(self, labels: int, clients: int, seed: int) -> NDArray[np.int64]:
        """Return the labels (clients, per_client) of each client."""
        first, places = np.arange(clients)[:, None] % labels, np.arange(labels - 1, dtype=np.int64)
        others = places + (places >= first)
        keys = derive_by_number(clients, seed, "partition", "labels")
        shuffle_each(others.reshape(-1), np.full(clients, labels - 1, np.int64), keys)
        return np.hstack([first, others[:, : self.per_client - 1]])
