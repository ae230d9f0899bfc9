"""The rows of a prepared data set that each client has. `flame.data` reads and prepares them."""

from flame.data.prepared import find, prepare, present
from flame.data.sources import PREPARED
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
