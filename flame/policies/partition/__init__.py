"""Rules that split the samples among the clients."""

from collections.abc import Mapping
from typing import Annotated, Any

import numpy as np
from numpy.typing import NDArray

from flame.errors import ConfigError
from flame.policies.partition.column import Column
from flame.policies.partition.dirichlet import Dirichlet
from flame.policies.partition.labels import Labels
from flame.policies.partition.niid_label import NiidLabel
from flame.policies.partition.rule import PartitionRule, Positions
from flame.policies.partition.shards import Shards
from flame.policies.partition.sizes import UnequalSizes
from flame.policies.partition.stored import Stored
from flame.policies.partition.uniform import Uniform
from flame.policies.plugins import slot

Partition = Annotated[
    Uniform | NiidLabel | Dirichlet | Shards | Labels | UnequalSizes | Column | Stored,
    *slot("partition", PartitionRule),
]

__all__ = [
    "Column",
    "Dirichlet",
    "Labels",
    "NiidLabel",
    "Partition",
    "PartitionRule",
    "Shards",
    "Stored",
    "UnequalSizes",
    "Uniform",
    "deal",
]


def deal(
    rule: PartitionRule,
    labels: NDArray[np.integer],
    clients: int,
    seed: int,
    columns: Mapping[str, NDArray[Any]] | None = None,
) -> list[Positions]:
    """Return the positions of each client's samples.

    columns: further data of each sample, by name.

    Raises ValueError if a client would get no samples, ConfigError if a column is missing.
    """
    if clients > len(labels):
        raise ValueError(f"{len(labels)} samples can't be split among {clients} clients")
    if isinstance(rule, Column):
        labels = _column(rule.by, columns or {})
    parts = rule.deal(labels, clients, seed)
    if len(parts) != clients or not all(map(len, parts)):
        raise ValueError(
            f"`partition` gives {len(labels)} samples to only"
            f" {sum(len(part) > 0 for part in parts)} of {clients} clients"
        )
    return parts


def _column(name: str, columns: Mapping[str, NDArray[Any]]) -> NDArray[Any]:
    if name not in columns:
        known = ", ".join(f"`{each}`" for each in columns) or "no columns besides the labels"
        raise ConfigError(
            f"`partition.by: {name}`: the data have {known}",
            f'return it from `train` of the task, as in `return x, y, {{"{name}": values}}`;'
            f" prepare texts with `--client-col {name}`; or use another `partition`",
        )
    return columns[name]
