"""The rows of a prepared data set that each client has. `flame.data` reads and prepares them."""

from flame.data.corpora.sources import PREPARED
from flame.data.corpora.storage import find, prepare, present
from flame.tasks.text.data.partitions import Dataset, ensure_partition, load, partition

__all__ = [
    "PREPARED",
    "Dataset",
    "ensure_partition",
    "find",
    "load",
    "partition",
    "prepare",
    "present",
]
