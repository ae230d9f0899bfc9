"""How long the clients' batches are, which samples stand for them, and the work on those.

The length of a batch is the number of values in its tensors, divided by its size. For padded texts
that follows the longest one; for samples that are joined end to end, their mean.

A client is charged the mean over its batches, and needs the memory of its longest.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from statistics import fmean

import numpy as np

from flame.core.rng import derive
from flame.hardware.counted_work import BatchLengths, CountsByShape
from flame.hardware.counts import Counts
from flame.tasks.pytorch.nested_tensors import tensors
from flame.tasks.pytorch.task import Data
from flame.tasks.task import Rows

SURVEYED = 64
"""If so many samples from all over the data have one length, all are taken to have it."""
MARGIN = 0.2
"""A middle length that lies nearer to an end would make the parabola through the three wild."""


@dataclass(frozen=True)
class LengthSurvey:
    """examples: the row of one sample for each of up to three lengths, the shortest first.
    of_clients: empty if all samples have one length.
    """

    examples: Mapping[float, int]
    of_clients: Mapping[str, BatchLengths]


def survey_lengths(
    data: Data, rows_of: Callable[[str], Rows], clients: Sequence[str], batch_size: int
) -> LengthSurvey:
    """Read a few samples, and if their lengths differ, one epoch of every client."""
    draw = np.random.Generator(np.random.Philox(key=derive(0, "lengths")))
    asked = sorted(draw.integers(len(clients), size=SURVEYED).tolist())
    by_length = partial(_by_length, data, min(batch_size, 2))
    examples = by_length([int(draw.choice(rows_of(clients[number]))) for number in asked])
    if len(examples) == 1:
        return LengthSurvey(examples, {})
    of_clients, longest, longest_batch = {}, 0.0, rows_of(clients[0])[:1]
    for client in clients:
        shuffled = draw.permutation(rows_of(client))
        batches = np.split(shuffled, range(batch_size, len(shuffled), batch_size))
        lengths = [length_of(data, batch) for batch in batches]
        of_clients[client] = _moments(lengths, [*map(len, batches)])
        if max(lengths) > longest:
            longest, longest_batch = max(lengths), batches[int(np.argmax(lengths))]
    return LengthSurvey(_ends_and_middle(examples | by_length(longest_batch)), of_clients)


def lengths_of(data: Data, batches: Sequence[Rows]) -> BatchLengths:
    return _moments([length_of(data, batch) for batch in batches], [*map(len, batches)])


def length_of(data: Data, rows: Rows) -> float:
    samples = data.read(rows)
    return sum(tensor.numel() for tensor in tensors((samples.x, samples.y))) / len(rows)


def _by_length(data: Data, copies: int, rows: Sequence[int] | Rows) -> dict[float, int]:
    """A user's `collate` may squeeze a batch of one, or be written only for such batches."""
    return {length_of(data, np.repeat(np.int64(row), copies)): int(row) for row in rows}


def _moments(lengths: Sequence[float], sizes: Sequence[int]) -> BatchLengths:
    squares = [length * length for length in lengths]
    return BatchLengths(fmean(lengths, sizes), fmean(squares, sizes), max(lengths))


def _ends_and_middle(examples: Mapping[float, int]) -> dict[float, int]:
    low, high = min(examples), max(examples)
    middle = min(examples, key=lambda length: abs(length - (low + high) / 2))
    is_inside = min(middle - low, high - middle) >= MARGIN * (high - low)
    chosen = (low, middle, high) if is_inside else (low, high)
    return {length: examples[length] for length in chosen}


# ---- Counts some work on each of the batches that stand for all others.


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
