"""Converts the effort that a client reports into steps of its counted loop.

A loop may go over its batches three times, or add five steps to them. So the jobs that were counted
say which effort belongs to which steps, and any other effort is held against theirs.
"""

from dataclasses import dataclass
from typing import NamedTuple

from flame.core.effort import Effort

LEAST = 0.01
"""Of a step or a sample, for a job that has done less than the fixed part of the counted ones."""


class LinearFit(NamedTuple):
    """A reported number, as a function of what the client was allowed."""

    offset: float = 0.0
    slope: float = 1.0

    @classmethod
    def through(cls, short: tuple[int, int], whole: tuple[int, int]) -> "LinearFit":
        """Each point is what a job was allowed, and what it reported."""
        (x0, y0), (x1, y1) = short, whole
        if x1 <= x0 or y1 <= y0:
            return cls(0.0, max(y1, 1) / x1)
        slope = (y1 - y0) / (x1 - x0)
        return cls(y0 - slope * x0, slope)

    def allowed(self, reported: float) -> float:
        return max(LEAST, (reported - self.offset) / self.slope)


ONE_FOR_ONE = LinearFit()


@dataclass(frozen=True)
class LoopPace:
    """A line for each number of an `Effort`.

    training_share: of a step's FLOPs. The rest only looks at the batch, as for choosing samples.
    """

    passes: LinearFit = ONE_FOR_ONE
    trained: LinearFit = ONE_FOR_ONE
    drawn: LinearFit = ONE_FOR_ONE
    training_share: float = 1.0

    def samples(self, effort: Effort, in_passes: float) -> float:
        """Return the samples of full steps that cost as much as an effort.

        in_passes: the samples of its passes, should all of these have had whole batches.
        """
        trained = in_passes if effort.trained is None else self.trained.allowed(effort.trained)
        share = self.training_share
        return share * trained + (1 - share) * self.drawn.allowed(effort.drawn)
