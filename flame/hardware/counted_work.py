"""The counts of every client's assignments, as a small table that a run stores.

`flame.counting` counts a step on batches of two sizes and up to three lengths. Counts are linear in
the size of a batch, and at most quadratic in the length of its samples, so those of any batch
follow from these. The arithmetic is Python's own, which gives the same bits on every host.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from flame.core.work_plan import Effort
from flame.hardware.counts import Counts
from flame.hardware.device import DeviceGroup
from flame.hardware.message_forms import CountedForm, MessageForm

BatchSizes = Sequence[tuple[float, float]]
"""Sizes of batches, each with the number of batches that have it."""


# ---- Converts the effort that a client reports into steps of its counted loop.
#
# A loop may go over its batches three times, or add five steps to them. So the jobs that were
# counted say which effort belongs to which steps, and any other effort is held against theirs.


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


class BatchLengths(NamedTuple):
    """Of a client's batches: the values of input and label for each sample, with their padding."""

    mean: float
    mean_square: float
    longest: float

    @classmethod
    def always(cls, length: float) -> "BatchLengths":
        return cls(length, length * length, length)


@dataclass(frozen=True)
class CountsByShape:
    """counts: for each of the `sizes`, those at each of the `lengths`."""

    sizes: tuple[int, ...]
    lengths: tuple[float, ...]
    counts: tuple[tuple[Counts, ...], ...]

    @classmethod
    def constant(cls, counts: Counts) -> "CountsByShape":
        return cls((1,), (1.0,), ((counts,),))

    def at(self, size: float, lengths: BatchLengths | None) -> Counts:
        """Return the mean counts of such batches, with the peak of the longest."""
        lengths = lengths or BatchLengths.always(self.lengths[-1])
        mean = self._between(size, lengths)
        if len(self.lengths) == 1:
            return mean
        longest = self._between(size, BatchLengths.always(lengths.longest))
        return Counts(mean.amounts, longest.peak_bytes, mean.backward_flops)

    def fitted(self, metered: Counts, by_table: Counts, steps: int) -> "CountsByShape":
        """Return a table of this shape that gives `metered` for the steps that cost `by_table`."""
        rows = (
            tuple(metered.scaled(each, by_table, 1 / steps) for each in row) for row in self.counts
        )
        return replace(self, counts=tuple(rows))

    def _between(self, size: float, lengths: BatchLengths) -> Counts:
        by_size = _lagrange_weights(self.sizes, size, size * size)
        by_length = _lagrange_weights(self.lengths, lengths.mean, lengths.mean_square)
        return Counts.weighted(
            (size_weight * length_weight, counts)
            for size_weight, row in zip(by_size, self.counts, strict=True)
            for length_weight, counts in zip(by_length, row, strict=True)
        )


def _lagrange_weights(nodes: Sequence[float], mean: float, mean_square: float) -> list[float]:
    """Return the weights of up to three values in the mean of the polynomial through them."""
    if len(nodes) == 1:
        return [1.0]
    if len(nodes) == 2:
        low, high = nodes
        return [(high - mean) / (high - low), (mean - low) / (high - low)]
    weights = []
    for node in nodes:
        a, b = (other for other in nodes if other != node)
        weights.append((mean_square - (a + b) * mean + a * b) / ((node - a) * (node - b)))
    return weights


@dataclass(frozen=True)
class LoopCounts:
    """The parts of an assignment.

    step: what is done for each batch that is trained on.
    over_data: what is done once for each batch of the client's data, such as a loss on all of them.
        Its peak is what one more batch adds to that of the step.
    once: the rest.
    declared_work: the `work` of the message that these counts are for.
    signature: is equal for jobs that do the same; empty for flame's own steps.
    bytes_per_sample: memory that each trained sample adds to the peak, such as its features.
    pace: None unless its jobs report their effort.
    undeclared: the samples of the forward and the backward passes that the method hasn't declared,
        by the samples of its steps; None unless it reads public samples.
    """

    step: CountsByShape
    over_data: CountsByShape | None = None
    once: CountsByShape | None = None
    declared_work: float = 1.0
    signature: str = ""
    bytes_per_sample: float = 0.0
    pace: LoopPace | None = None
    undeclared: tuple[LinearFit, LinearFit] | None = None


@dataclass(frozen=True)
class CountedWork:
    """What the clients of one condition do.

    loops: one for each kind of clients, whose usual messages give the same work.
    forward: a pass without a gradient.
    loop_of: the place in `loops` of each client that doesn't have the first.
    lengths: by client; empty if all samples have one length.
    notes: what couldn't be counted, or was assumed.
    devices: one group for each entry of `hardware`, as its file was when the run began.
    plain: the loop of FedAvg, if `loops` are those of a user's method.
    is_audited: whether a simulation may meter some of its jobs again.
    examples: the forms of an algorithm's messages that were counted before the run.
    forms: for each one that the run has counted, its signature, or else why it has none. None if
        the run prices clients and not messages, as those of earlier releases do.
    form_loops: by signature. This and `forms` grow during the run, and no entry ever changes.
    is_by_round: whether each round counts its messages anew, as `fit` may ask which one it is.
    """

    loops: tuple[LoopCounts, ...]
    forward: CountsByShape
    loop_of: Mapping[str, int] = field(default_factory=dict)
    lengths: Mapping[str, BatchLengths] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    devices: tuple[DeviceGroup, ...] = ()
    plain: LoopCounts | None = None
    is_audited: bool = False
    examples: tuple[CountedForm, ...] = ()
    forms: dict[str, str] | None = None
    form_loops: dict[str, LoopCounts] = field(default_factory=dict)
    is_by_round: bool = False

    def in_plain_steps(self) -> "CountedWork":
        return replace(self, loops=(self.plain,), loop_of={}) if self.plain else self

    def stored_loop(
        self, form: MessageForm, kind: int | None, job: object = None
    ) -> LoopCounts | str:
        """Return the work of a form, or why it has none. A replay asks this in place of a meter."""
        found = (self.forms or {}).get(form.key(kind), "the run hasn't stored their counts")
        return self.form_loops.get(found, found)

    def loop(self, node: str) -> LoopCounts:
        return self.loops[self.loop_of.get(node, 0)]

    def assignment(self, node: str, steps: BatchSizes, data: BatchSizes) -> Counts:
        """Return the counts of these steps. data: all of the client's samples, in batches."""
        loop, lengths = self.loop(node), self.lengths.get(node)
        parts = [(times, loop.step.at(size, lengths)) for size, times in steps]
        peak = max(step.peak_bytes for _, step in parts)
        peak += loop.bytes_per_sample * sum(size * times for size, times in steps)
        if loop.once is not None:
            parts.append((1, loop.once.at(steps[0][0], lengths)))
        if loop.over_data is not None:
            passes = [(times, loop.over_data.at(size, lengths)) for size, times in data]
            further_batches = sum(times for _, times in data) - 1
            peak += further_batches * passes[0][1].peak_bytes
            parts += passes
        total = Counts.in_sequence(parts)
        return Counts(total.amounts, peak, total.backward_flops)

    def evaluation(self, node: str, data: BatchSizes) -> Counts:
        """Return the counts of a loss on these batches."""
        lengths = self.lengths.get(node)
        return Counts.in_sequence((times, self.forward.at(size, lengths)) for size, times in data)


def in_batches(samples: int, batch_size: int) -> list[tuple[int, int]]:
    """Return the full batches of so many samples, and the smaller last one."""
    full, rest = divmod(samples, batch_size)
    return [(size, times) for size, times in ((batch_size, full), (rest, 1)) if size and times]
