"""Methods that work on bins: the data of each client are cut into batches once, and all clients
work on the batch with the same number.

A commit moves all clients on to the next bin. After the last bin a new lap begins (FwdLLM, USENIX
ATC 2024).
"""

from collections.abc import Mapping
from typing import Any, ClassVar

from pydantic import PositiveInt

from flame.errors import ConfigError
from flame.methods.method import Given, Method
from flame.tasks.task import OpenTask, Rows


class OnBins(Method):
    """batch_size: samples per bin. max_bins: bins per lap; None for as many as the smallest client
    has.
    """

    defaults: ClassVar[Mapping[str, Any]] = {}
    batch_size: PositiveInt = 8
    max_bins: PositiveInt | None = None

    def bins(self, samples: int) -> int:
        """Return how many bins every client can fill.

        Raises ConfigError if the smallest client can't fill one.
        """
        if samples < self.batch_size:
            raise ConfigError(
                f"the smallest client has {samples} samples, less than one bin of"
                f" `method.batch_size` {self.batch_size}",
                "lower `method.batch_size` or `clients`, or give more data",
            )
        return min(samples // self.batch_size, self.max_bins or samples)

    def bin(self, task: OpenTask, client: str, number: int) -> Rows:
        """Return the samples of one bin. While data arrive, the bins that exist take turns."""
        if getattr(task, "is_arriving", False):
            number %= len(task.rows(client)) // self.batch_size
        rows = task.rows(client)[number * self.batch_size : (number + 1) * self.batch_size]
        if len(rows) < self.batch_size:
            raise IndexError(f"client `{client}` has no bin {number}")
        return rows

    def objective(self, task: OpenTask, given: Given) -> Any:
        """Return the objective on the bin that the work is about."""
        return task.objective(self.bin(task, given.client, given.bin))
