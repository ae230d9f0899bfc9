"""Local work that is drawn anew for each job.

The server draws it when it assigns the work, so the job's modelled time follows from it.
Draws are independent, and with one seed a client gets the same ones under every algorithm.
"""

from typing import Annotated

from pydantic import Field, PositiveInt

from flame.core.rng import derive
from flame.policies.policy import Frozen


class PartialWork(Frozen):
    """With some `chance`, a job has only a part of the local work, as for the stragglers of
    FedProx (Li et al., MLSys 2020, section 5.2).

    least: the amount is drawn uniformly from this number up to the whole. It counts epochs if
        `epochs` is the method's only limit, and otherwise steps.
    chance: the probability that a job's work is drawn in this way.
    """

    chance: Annotated[float, Field(gt=0, le=1)] = 1.0
    least: PositiveInt = 1

    def draw(self, whole: int, seed: int) -> int:
        """Return how many of `whole` epochs or steps a job has."""
        if whole <= self.least or derive(seed, "chance") >= self.chance * 2**64:
            return whole
        return self.least + derive(seed, "amount") % (whole - self.least + 1)
