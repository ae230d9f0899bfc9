"""A partition that came with the data, such as FedNLP's `natural` or `niid_cluster`."""

from typing import Literal

import numpy as np
from numpy.typing import NDArray

from flame.policies.partition.rule import Positions
from flame.policies.policy import Policy


class Stored(Policy):
    """name: as in the file of partitions. Clients without training rows are left out.
    N clients get the first N parts.
    """

    type: Literal["stored"] = "stored"
    name: str

    def deal(self, labels: NDArray[np.integer], clients: int, seed: int) -> list[Positions]:
        """Raises ValueError: a task whose data carry partitions looks the name up itself."""
        raise ValueError("only the prepared data of `task: text` have stored partitions")
