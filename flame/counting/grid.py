"""Counts some work on each of the batches that stand for all others."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from flame.counting.lengths import LengthSurvey
from flame.hardware.counts import Counts
from flame.hardware.work import CountsByShape
from flame.tasks.task import Rows

MOST_STEPS, EQUAL_STEPS = 16, 2
"""So many steps of flame's own methods are metered, or fewer if the first ones are all equal."""


@dataclass(frozen=True)
class BatchGrid:
    """Batches of these sizes, each of copies of one example of the survey."""

    sizes: tuple[int, ...]
    survey: LengthSurvey

    @property
    def largest(self) -> Rows:
        return np.repeat(np.int64([*self.survey.examples.values()][-1]), self.sizes[-1])

    @property
    def smallest(self) -> Rows:
        return np.repeat(np.int64(next(iter(self.survey.examples.values()))), self.sizes[0])

    def count(self, work: Callable[[Rows], Counts]) -> CountsByShape:
        """Return a table of the work on each batch."""
        examples = self.survey.examples
        table = tuple(
            tuple(work(np.repeat(np.int64(row), size)) for row in examples.values())
            for size in self.sizes
        )
        return CountsByShape(self.sizes, tuple(examples), table)


@dataclass
class RealBatches:
    """Stands in for a `BatchGrid`: its only entry is the mean step on these batches.

    metered: those of them that were needed.
    """

    batches: Sequence[Rows]
    metered: Sequence[Rows] = ()

    @property
    def smallest(self) -> Rows:
        return self.batches[0]

    def count(self, work: Callable[[Rows], Counts]) -> CountsByShape:
        steps = [*map(work, self.batches[:EQUAL_STEPS])]
        if any(step != steps[0] for step in steps):
            steps += map(work, self.batches[EQUAL_STEPS:MOST_STEPS])
        self.metered = self.metered or self.batches[: len(steps)]
        return CountsByShape.constant(Counts.in_sequence((1 / len(steps), each) for each in steps))
