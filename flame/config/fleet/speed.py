"""Speeds that change from job to job."""

from typing import Annotated

from pydantic import Field

from flame.config.fleet.random_durations import lognormal, uniform
from flame.policies.policy import Frozen


class SpeedVariation(Frozen):
    """Multiplies the time of each client's work by a new factor for each job
    (docs/devices.md#speeds-that-vary). The factor is lognormal with a mean of 1.

    sd: the standard deviation of the factor's logarithm. With 0.3, nine of ten factors lie between
        0.58 and 1.57. A client with `method.seconds` chooses its steps by its usual speed, and so
        may take longer.
    """

    sd: Annotated[float, Field(gt=0, le=2)]

    def vary(
        self, work_ns: int, seed: int, node: str, version: int, iteration: int, earlier: int = 0
    ) -> int:
        """Return the ns that work takes in the cycle of this model version and iteration.

        earlier: how many jobs the client has had in that cycle.
        """
        further = (earlier,) if earlier else ()  # first jobs have the factors of stored runs
        quantile = uniform("speed", seed, node, version, iteration, *further)
        return max(1, round(work_ns * lognormal(-self.sd * self.sd / 2, self.sd, quantile)))
