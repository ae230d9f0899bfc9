"""The work of a user's method, counted on one real job for each kind of client.

That job gives the amount of the work, and the table of a plain step says how it changes with the
size and the length of a batch. Two jobs of a single step show which part of it isn't in the steps.

Clients are of one kind if a single step on the same batch costs them the same. Some are compared,
and the others are taken to be like those with the same device and form of message. If that turns
out to be wrong for a compared one, all are compared.
"""

from collections.abc import Callable, Collection, Hashable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from random import Random

from flame.config.fleet.counted import ClientCosts
from flame.core.compute import PlannedWork, Work
from flame.counting.grid import BatchGrid
from flame.counting.jobs import DeviceCopy, MeteredJob, batches_of
from flame.hardware.counts import CALLS, Counts
from flame.hardware.work import CountedWork, CountsByShape, LoopCounts, in_batches
from flame.methods import LocalSgd
from flame.runtime.compute.learner import Learner
from flame.tasks.task import Rows

COMPARED_CLIENTS = 24
ENOUGH_STEPS = 8
"""A job with so many steps stands for its kind as well as a longer one."""


@dataclass(frozen=True)
class TrialAssignment:
    """What a client is sent. declared_work: the `work` of an algorithm's message."""

    work: Work
    declared_work: float = 1.0

    @property
    def form(self) -> Hashable:
        shapes = tuple((name, tensor.shape) for name, tensor in self.work.given.items())
        return shapes, self.declared_work


Assignments = Callable[[str], TrialAssignment]
"""Returns what a client would be sent now."""


@dataclass
class ClientKind:
    """Clients that do the same. example: the job that is metered. nodes: by declared work."""

    example: Work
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
        kinds = kinds_of(nodes if vary else drawn, {*drawn}) or kinds_of(nodes, nodes)
        loops, loop_of = list[LoopCounts](), dict[str, int]()
        for kind in kinds:
            loop = self._loop(kind.example, plain)
            for declared_work, members in kind.nodes.items():
                loop_of |= dict.fromkeys(members if loops else (), len(loops))
                loops.append(replace(loop, declared_work=declared_work))
        return replace(plain, loops=tuple(loops), loop_of=loop_of, plain=plain.loops[0])

    def step(self, work: Work) -> Counts:
        """Count only one step, on the largest batch. That takes a fraction of a whole job."""
        rows = self.grid.largest
        work = replace(work, kept=dict(self._short(work, self.grid.smallest).kept))
        shortest = self._short(work, rows).counts
        if not self._takes_steps:
            return shortest
        return self._short(work, rows, steps=2).counts.minus(shortest)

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
        size = self.grid.sizes[-1 if self._takes_steps else 0]
        common_batch = self.copy.task.rows(self.copy.largest_client)[:size]
        by_form: dict[Hashable, Hashable] = {}
        kinds: dict[Hashable, ClientKind] = {}
        for node in nodes:
            sent, device = assignment(node), costs.device(node)
            form = sent.form, device and device.name
            is_compared = node in compared or form not in by_form
            signature = self._signature(sent.work, common_batch) if is_compared else by_form[form]
            is_expected = by_form.setdefault(form, signature) == signature
            if not is_expected and len(compared) < self.copy.condition.trainers:
                return []
            kind = kinds.setdefault(signature, ClientKind(sent.work))
            kind.nodes.setdefault(sent.declared_work, []).append(node)
            kind.example = max(kind.example, sent.work, key=self._fullness)
        return [*kinds.values()]

    def _signature(self, work: Work, batch: Rows) -> Hashable:
        step = self._short(work, batch).counts
        totals = step.flops, step.total(CALLS), step.peak_bytes
        return tuple(f"{total:.2g}" for total in totals)

    def _fullness(self, work: Work) -> tuple[int, int]:
        """A job stands well for others if it has several steps, and more than one full batch."""
        _, samples, steps = self.learner.scope(work)
        return min(samples, 2 * self.grid.sizes[-1]), min(steps, ENOUGH_STEPS)

    def _loop(self, work: Work, plain: CountedWork) -> LoopCounts:
        copy = self.copy
        whole, kept = copy.job(self.learner, work)
        if kept:  # all jobs of a client but its first begin with a state
            work = replace(work, kept=dict(kept))
            whole = copy.job(self.learner, work).counts
        task, _, steps = self.learner.scope(work)
        batches = batches_of(copy.condition.method, task, work, steps)
        if self._takes_steps:
            return self._in_parts(whole, work, batches, plain)
        shape = self.grid.count(lambda rows: self._short(work, rows).counts)
        return LoopCounts(shape.fitted(whole, copy.by_table(shape, batches), 1))

    def _in_parts(
        self, whole: Counts, work: Work, batches: Sequence[Rows], plain: CountedWork
    ) -> LoopCounts:
        """Divide the counts of a job: whole = once + steps x step + batches of data x over_data.

        A job of one step has all of `once` and `over_data`. If the client has only that step's
        batch, it lacks the further data too.
        """
        shape = plain.loops[0].step if whole.backward_flops else plain.forward
        first, later = (self.copy.by_table(shape, part) for part in (batches[:1], batches[1:]))
        one_step, one_batch = self._short(work).counts, self._short(work, batches[0]).counts
        first_step = one_batch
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
            epochs = method.epochs and max(method.epochs, steps)  # `fit` may compute with it
            limits = {"steps": steps, "epochs": epochs, "seconds": None, "batch_size": size}
            method = method.model_copy(update=limits)
        if isinstance(work, PlannedWork):
            work = replace(work, plan=replace(work.plan, steps=None, samples=None))
        return self.copy.job(self.learner.with_method(method), work, rows, is_cut_short=True)
