"""The work of a user's method, counted on one real job for each kind of client.

That job gives the amount of the work, and the table of a plain step says how it changes with the
size and the length of a batch. Two jobs of a single step show which part of it isn't in the steps.

Clients are of one kind if a single step on the same batch costs them the same. Some are compared,
and the others are taken to be like those with the same device and form of message. If that turns
out to be wrong for a compared one, all are compared.

A job may stop early or skip samples. Its counts are then those that it would have without that.
But a loop that skips samples of every batch never does that much, and is counted as it is.
"""

from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import cycle, islice
from random import Random

from flame.core.computations import PlannedWork, Work
from flame.counting.job_meter import DeviceCopy, MeteredJob, batches_of
from flame.counting.sample_batches import BatchGrid
from flame.fleet.client_costs import ClientCosts
from flame.hardware.counted_work import (
    BatchLengths,
    CountedWork,
    CountsByShape,
    LinearFit,
    LoopCounts,
    LoopPace,
    in_batches,
)
from flame.hardware.counts import CALLS, Counts
from flame.hardware.message_forms import CountedForm, MessageForm
from flame.methods import LocalSgd
from flame.methods.cost import Cost
from flame.runtime.compute.learner import Learner
from flame.system.long_loops import track
from flame.tasks.task import Rows

COMPARED_CLIENTS = 24
ENOUGH_STEPS = 8
"""A job with so many steps stands for its kind as well as a longer one."""
RISING = 0.05
"""Memory grows with the steps if each half of a job adds this share to its peak."""
OTHER_SEEDS = 8
"""With so many, a loop must skip samples of its first batch to be taken as always doing so."""
NEARLY_PLAIN = 0.9
"""A step with this share of a plain step's FLOPs is no reason for a `work` below 1."""


@dataclass(frozen=True)
class TrialAssignment:
    """What a client is sent. declared_work, form: of an algorithm's message."""

    work: Work
    declared_work: float = 1.0
    form: MessageForm | None = None

    @property
    def outline(self) -> Hashable:
        shapes = tuple((name, tensor.shape) for name, tensor in self.work.given.items())
        return shapes, self.declared_work


Assignments = Callable[[str], TrialAssignment]
"""Returns what a client would be sent now."""


@dataclass
class ClientKind:
    """Clients that do the same.

    example: the job that is metered. nodes, first: all and the first one's job, by declared work.
    """

    signature: str
    example: Work
    first: dict[float, TrialAssignment] = field(default_factory=dict)
    nodes: dict[float, list[str]] = field(default_factory=dict)


@dataclass(frozen=True)
class OwnLoops:
    copy: DeviceCopy
    grid: BatchGrid
    learner: Learner

    def count(self, plain: CountedWork, assignment: Assignments, vary: bool) -> CountedWork:
        """plain: the counts of plain steps. vary: whether clients may get different messages."""
        nodes = self.copy.condition.nodes
        drawn = sorted(Random(0).sample(nodes, min(COMPARED_CLIENTS, len(nodes))))
        kinds_of = partial(self._kinds, ClientCosts(self.copy.condition, plain), assignment)
        kinds = kinds_of(nodes if vary or plain.loop_of else drawn, {*drawn}) or kinds_of(
            nodes, nodes
        )
        loops, loop_of, examples = list[LoopCounts](), dict[str, int](), list[CountedForm]()
        for kind in track(kinds, "counting the clients' work", len(kinds)):
            loop = replace(self._loop(kind.example, plain), signature=kind.signature)
            for declared_work, members in kind.nodes.items():
                if (sent := kind.first[declared_work]).form is not None:
                    examples.append(CountedForm(sent.form, len(loops), 0, kind.signature))
                loop_of |= dict.fromkeys(members if loops else (), len(loops))
                loops.append(replace(loop, declared_work=self._work_of(loop, sent, plain)))
        work = replace(plain, loops=tuple(loops), loop_of=loop_of, plain=plain.loops[0])
        return replace(work, examples=tuple(examples))

    def loop_of(self, work: Work, counted: CountedWork) -> LoopCounts:
        """Return the loop of one more job: a known one, if a single step shows that it is."""
        signature = self._signature(work)
        if signature in counted.form_loops:
            return counted.form_loops[signature]
        return replace(self._loop(work, counted.in_plain_steps()), signature=signature)

    def step(self, work: Work) -> Counts:
        """Count only one step, on the largest batch. That takes a fraction of a whole job."""
        rows = self.grid.largest
        work = replace(work, kept=dict(self._short(work, self.grid.smallest).kept))
        shortest = self._short(work, rows).counts
        if not self._takes_steps:
            return shortest
        second = self._short(work, rows, steps=2).counts.minus(shortest)
        waits_for_pair = not shortest.flops
        return Counts.in_sequence([(0.5, second)]) if waits_for_pair else second

    @property
    def _takes_steps(self) -> bool:
        return isinstance(self.copy.condition.method, LocalSgd)

    def _kinds(
        self,
        costs: ClientCosts,
        assignment: Assignments,
        nodes: Sequence[str],
        compared: Collection[str],
    ) -> list[ClientKind]:
        """Return none if the compared clients show that all have to be compared."""
        by_form: dict[Hashable, str] = {}
        kinds: dict[str, ClientKind] = {}
        for node in track(nodes, "comparing the clients' work", len(nodes)):
            sent, device = assignment(node), costs.device(node)
            form = sent.outline, device and device.name, costs.work.loop_of.get(node)
            is_compared = node in compared or form not in by_form
            signature = self._signature(sent.work) if is_compared else by_form[form]
            is_expected = by_form.setdefault(form, signature) == signature
            if not is_expected and len(compared) < self.copy.condition.clients:
                return []
            kind = kinds.setdefault(signature, ClientKind(signature, sent.work))
            kind.first.setdefault(sent.declared_work, sent)
            kind.nodes.setdefault(sent.declared_work, []).append(node)
            kind.example = max(kind.example, sent.work, key=self._fullness)
        return [*kinds.values()]

    def _signature(self, work: Work) -> str:
        """Return what a single step costs, on a batch that is the same for all clients."""
        size = self.grid.sizes[-1 if self._takes_steps else 0]
        if self.copy.task.public:  # `_short` keeps the method's size only if the batch fits
            size = min(size, getattr(self.copy.condition.method, "batch_size", size))
        batch = self.copy.task.rows(self.copy.largest_client)[:size]
        step, _, effort, *_ = self._short(work, batch)
        trained = effort.trained if effort else None
        if trained and trained < len(batch) and len(self._kept_shares(work)) > 1:
            return f"{step.backward_flops / trained:.2g} for each sample that isn't skipped"
        return f"{step.flops:.2g} FLOPs, {step.total(CALLS):.2g} calls, {step.peak_bytes:.2g} bytes"

    def _kept_shares(self, work: Work) -> set[float]:
        """Return the shares of a batch on which a single step trains, with several seeds."""
        efforts = (self._short(replace(work, seed=seed)).effort for seed in range(OTHER_SEEDS))
        return {each.trained / each.drawn if each and each.trained else 1 for each in efforts}

    def _work_of(self, loop: LoopCounts, sent: TrialAssignment, plain: CountedWork) -> float:
        """Return the `work` that a loop stands for: 1 if the message's only means fewer steps."""
        work, size = sent.work, self.grid.sizes[-1]
        own, usual = (each.step.at(size, None).flops for each in (loop, plain.loops[0]))
        if sent.declared_work >= 1 or own < NEARLY_PLAIN * usual:
            return sent.declared_work
        task, _, steps = self.learner.scope(work)
        job = self.copy.job(self.learner, work)
        jobs = JobPair(job, job, batches_of(self.copy.condition.method, task, work, steps))
        return 1.0 if jobs.did_less and jobs.left_batches else sent.declared_work

    def _fullness(self, work: Work) -> tuple[int, int]:
        """A job stands well for others if it has several steps, and more than one full batch."""
        _, samples, steps = self.learner.scope(work)
        return min(samples, 2 * self.grid.sizes[-1]), min(steps, ENOUGH_STEPS)

    def _loop(self, work: Work, plain: CountedWork) -> LoopCounts:
        copy = self.copy
        whole = copy.job(self.learner, work)
        if whole.kept:  # all jobs of a client but its first begin with a state
            work = replace(work, kept=dict(whole.kept))
            whole = copy.job(self.learner, work)
        method, (task, samples, steps) = copy.condition.method, self.learner.scope(work)
        if whole.passes and steps == 1:  # only a second step tells the public passes from the first
            whole, steps = self._short(work, steps=2), 2
        batches = batches_of(method, task, work, steps)
        if not self._takes_steps:
            shape = self.grid.count(lambda rows: self._short(work, rows).counts)
            return LoopCounts(shape.fitted(whole.counts, copy.by_table(shape, batches), 1))
        one_step = self._short(work)
        jobs = JobPair(one_step, whole, batches)
        undeclared = jobs.undeclared(method.unit_cost(samples), method.extra_cost(samples))
        if jobs.did_less and (jobs.left_batches or max(self._kept_shares(work)) >= 1):
            loop = jobs.in_full(plain.loops[0].step, plain.lengths.get(work.node))
            return replace(loop, undeclared=undeclared)
        growth = 0.0 if plain.lengths else self._growth(one_step, whole, work, batches)
        peak_bytes = whole.counts.peak_bytes - growth * sum(map(len, batches))
        counts = replace(whole.counts, peak_bytes=peak_bytes)
        if jobs.groups_batches:  # its single step would be taken for work that is done once
            shape = plain.loops[0].step
            loop = LoopCounts(shape.fitted(counts, copy.by_table(shape, batches), len(batches)))
        else:
            loop = self._in_parts(counts, one_step.counts, work, batches, plain)
        pace = jobs.pace() if method._calls_fit else None
        return replace(loop, bytes_per_sample=growth, pace=pace, undeclared=undeclared)

    def _growth(
        self, one_step: MeteredJob, whole: MeteredJob, work: Work, batches: Sequence[Rows]
    ) -> float:
        """Return the bytes that a loop collects for each sample; 0 unless its peak keeps rising."""
        first, last, half = one_step.counts.peak_bytes, whole.counts.peak_bytes, len(batches) // 2
        if half < 2 or last < (1 + 2 * RISING) * first:
            return 0.0
        middle = self._short(work, steps=half).counts.peak_bytes
        if min(middle / first, last / middle) < 1 + RISING:
            return 0.0
        return min(
            (last - middle) / sum(map(len, batches[half:])),
            (last - first) / sum(map(len, batches[1:])),
        )

    def _in_parts(
        self,
        whole: Counts,
        one_step: Counts,
        work: Work,
        batches: Sequence[Rows],
        plain: CountedWork,
    ) -> LoopCounts:
        """Divide the counts of a job: whole = once + steps x step + batches of data x over_data.

        A job of one step has all of `once` and `over_data`. If the client has only that step's
        batch, it lacks the further data too.
        """
        shape = plain.loops[0].step if whole.backward_flops else plain.forward
        first, later = (self.copy.by_table(shape, part) for part in (batches[:1], batches[1:]))
        first_step = one_batch = self._short(work, batches[0]).counts
        if len(batches) > 1:
            first_step = whole.minus(one_step).scaled(first, later, 1 / (len(batches) - 1))
        on_further_data = one_step.minus(one_batch)
        steps = whole.minus(one_step.minus(first_step))
        steps = replace(steps, peak_bytes=whole.peak_bytes - on_further_data.peak_bytes)
        step = shape.fitted(steps, Counts.in_sequence([(1, first), (1, later)]), len(batches))
        once, size = one_batch.minus(first_step), len(batches[0])
        further_batches = in_batches(len(self.copy.task.rows(work.node)) - size, size)
        if not (on_further_data.amounts and further_batches):
            return LoopCounts(step, once=CountsByShape.constant(once))
        number = sum(times for _, times in further_batches)
        on_further_data = replace(on_further_data, peak_bytes=on_further_data.peak_bytes / number)
        by_table = plain.evaluation(work.node, further_batches)
        over_data = plain.forward.fitted(on_further_data, by_table, number)
        once = once.minus(over_data.at(size, plain.lengths.get(work.node)))
        return LoopCounts(step, over_data, CountsByShape.constant(once))

    def _short(self, work: Work, rows: Rows | None = None, steps: int = 1) -> MeteredJob:
        """Meter a job of very few steps. rows: a batch that stands for all the client's data."""
        method = self.copy.condition.method
        if isinstance(method, LocalSgd):
            size = method.batch_size if rows is None else len(rows)
            if self.copy.task.public:  # its batches must stay those that the server has had
                size = max(size, method.batch_size)
            epochs = method.epochs and max(method.epochs, steps)  # `fit` may compute with it
            limits = {"steps": steps, "epochs": epochs, "seconds": None, "batch_size": size}
            method = method.model_copy(update=limits)
        if isinstance(work, PlannedWork):
            work = replace(work, plan=replace(work.plan, steps=None, samples=None))
        return self.copy.job(self.learner.with_method(method), work, rows, is_cut_short=True)


# ---- Learns from two metered jobs how a loop's work follows the effort that its client reports.


class JobPair:
    """A job of one step, and a whole one that was allowed these batches."""

    def __init__(self, short: MeteredJob, whole: MeteredJob, batches: Sequence[Rows]) -> None:
        self._short, self._whole = short, whole
        sizes = [*map(len, batches)]
        self._steps, self._samples = (1, len(sizes)), (sizes[0], sum(sizes))
        both = _effort_of(short, sizes[:1]), _effort_of(whole, sizes)
        self._passes, self._trained, self._drawn = zip(*both, strict=True)

    @property
    def did_less(self) -> bool:
        """Whether the whole job stopped early, or skipped samples."""
        return bool(self._trained[1] < self._samples[1])

    @property
    def left_batches(self) -> bool:
        return bool(self._drawn[1] < self._samples[1])

    @property
    def groups_batches(self) -> bool:
        """Whether a job trains once on each batch, but repeats a lone one to fill its step."""
        is_one_pass = self._trained[1] == self._drawn[1] == self._samples[1]
        return bool(is_one_pass and self._trained[0] > self._samples[0])

    def pace(self) -> LoopPace:
        """Return the pace of a loop that did all that it was allowed."""
        if self.groups_batches:
            passes = LinearFit(0.0, self._passes[1] / self._steps[1])
            return LoopPace(passes, training_share=self._training_share)
        return LoopPace(
            LinearFit.through(*zip(self._steps, self._passes, strict=True)),
            LinearFit.through(*zip(self._samples, self._trained, strict=True)),
            LinearFit.through(*zip(self._samples, self._drawn, strict=True)),
            self._training_share,
        )

    def undeclared(self, step: Cost | None, extra: Cost) -> tuple[LinearFit, LinearFit] | None:
        """Return `LoopCounts.undeclared`, given what the method declares for these jobs."""
        if step is None or self._whole.passes is None:
            return None
        forward, backward = zip(self._short.passes or (0, 0), self._whole.passes, strict=True)
        return (
            self._beyond(forward, step.forward + step.jvp, extra.samples * extra.forward),
            self._beyond(backward, step.backward, extra.samples * extra.backward),
        )

    def _beyond(self, passed: tuple[int, int], in_step: float, extra: float) -> LinearFit:
        few, many = map(min, self._samples, self._drawn, strict=True)
        slope = (passed[1] - passed[0]) / (many - few) if many > few else in_step
        return LinearFit(max(0, passed[1] - slope * many - extra), max(0, slope - in_step))

    def in_full(self, plain: CountsByShape, lengths: BatchLengths | None) -> LoopCounts:
        """Return the counts that a loop which did less has with a pass over each whole batch.

        plain: the table of a plain step, which says how they change with the size of a batch.
        """
        in_short, in_whole = (
            Counts.in_sequence([(passes, plain.at(trained / passes, lengths))])
            for passes, trained in zip(self._passes, self._trained, strict=True)
        )
        short, whole, once = self._short.counts, self._whole.counts, None
        if self._passes[1] > self._passes[0] and self._trained[1] >= 2 * self._trained[0]:
            in_steps = whole.minus(short).scaled(in_whole, in_whole.minus(in_short), 1)
            once, whole = CountsByShape.constant(whole.minus(in_steps)), in_steps
        # The job has looked at more samples than it has trained on, and a full one wouldn't.
        share, looked_at = self._training_share, max(1, self._drawn[1] / self._trained[1])
        full = share + (1 - share) / looked_at
        whole = replace(Counts.weighted([(full, whole)]), peak_bytes=self._whole.counts.peak_bytes)
        peak = plain.at(self._samples[0], lengths).peak_bytes
        step = plain.fitted(whole, replace(in_whole, peak_bytes=peak), self._passes[1])
        return LoopCounts(step, once=once, pace=LoopPace(training_share=share / full))

    @property
    def _training_share(self) -> float:
        """What both jobs have, such as a score before the first step, is no part of the steps."""
        short, whole = self._short, self._whole
        flops, inference = whole.counts.flops, whole.inference_flops
        if flops >= 2 * short.counts.flops:
            flops, inference = flops - short.counts.flops, inference - short.inference_flops
        return (
            min(1.0, 1 - inference / flops)
            if whole.counts.backward_flops and flops > inference
            else 1.0
        )


def _effort_of(job: MeteredJob, sizes: Sequence[int]) -> tuple[int, int, int]:
    """Return the numbers of an `Effort`. Where a loop doesn't show them, batches are whole."""
    if (effort := job.effort) is None:
        return len(sizes), sum(sizes), sum(sizes)
    return effort.passes, effort.trained or sum(islice(cycle(sizes), effort.passes)), effort.drawn
