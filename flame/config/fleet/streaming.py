"""Data that arrive while a run goes on."""

from typing import Annotated, Literal

from pydantic import Field

from flame.core.time import in_seconds
from flame.policies.policy import Frozen


class Streaming(Frozen):
    """A client's samples arrive at a constant rate (docs/devices.md#data-that-arrive-over-time).

    It always has at least one sample or bin. `select.by: samples` and `power_of_choice` go by its
    final number of samples, and Oort by those that are there.

    full_after_s: simulated time at which all of them are there.
    at_start: the share that is there at time 0.
    order: they arrive in an order drawn from the seed (`shuffled`), or in that of the client's
        data (`given`).
    """

    full_after_s: Annotated[float, Field(gt=0, allow_inf_nan=False)]
    at_start: Annotated[float, Field(ge=0, le=1)] = 0.0
    order: Literal["shuffled", "given"] = "shuffled"

    def arrived(self, samples: int, stamp: int, fewest: int) -> int:
        """Return how many of a client's samples are there at a stamp, and at least `fewest`."""
        share = self.at_start + (1 - self.at_start) * in_seconds(stamp) / self.full_after_s
        count = int(share * samples + 1e-9)  # 0.3 of 10 are three despite rounding
        return min(samples, max(count, fewest))
