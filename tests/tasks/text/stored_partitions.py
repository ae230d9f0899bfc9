"""Gives a prepared data set a partition of its own, as those of FedNLP have."""

from pathlib import Path

from flame.data.corpora.storage import read_prepared
from flame.policies.partition import NiidLabel, Uniform
from flame.tasks.text.data.partitions import store_partition


def ensure_partition(data: Path, kind: str, clients: int, alpha: float = 1.0) -> str:
    """Store a `uniform` or `niid_label` partition beside a data file, and return its name."""
    rule = Uniform() if kind == "uniform" else NiidLabel(alpha=alpha)
    return store_partition(read_prepared(data), rule, clients)
