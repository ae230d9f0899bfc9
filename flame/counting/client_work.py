"""Counts the work of all clients of a condition, and of messages that appear during a run."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import cached_property
from math import isclose
from pathlib import Path

from flame.config.condition import Condition
from flame.config.fleet.device_files import read_hardware
from flame.core.computations import PlannedWork, Work
from flame.counting.job_meter import DeviceCopy, batches_of, is_counted_by_running
from flame.counting.meta_device import REAL_BYTES, MetaDeviceMode
from flame.counting.method_subclass_costs import SubclassCopy, has_priced_parent
from flame.counting.sample_batches import MOST_STEPS, BatchGrid, length_of, survey_lengths
from flame.counting.user_loops import Assignments, OwnLoops
from flame.errors import ConfigError
from flame.fleet.work_durations import Workloads
from flame.hardware.counted_work import CountedWork, LoopCounts
from flame.hardware.counts import Counts
from flame.hardware.message_forms import CountedForm, MessageForm
from flame.methods.algorithm.scratch_settings import scratch_settings
from flame.methods.bins import OnBins
from flame.methods.local_sgd import LocalSgd
from flame.runtime.compute.learner import Learner
from flame.store.files.counted_work import write_work
from flame.tasks.pytorch.flat_weights import is_quantized
from flame.tasks.pytorch.nested_tensors import size_of
from flame.tasks.task import OpenTask

AS_COPIES = 1.02
"""Real batches whose counts are within this factor of those of copies leave a table as it is."""


class WorkCounter:
    """Counts on a copy of the task's model, on the CPU. Raises ConfigError."""

    def __init__(self, condition: Condition, task: OpenTask) -> None:
        self._condition, self._task = condition, task
        self._copy = copy = DeviceCopy(condition, task)
        self._devices = read_hardware(condition.hardware or ())
        with copy.counting():
            sizes = self._batch_sizes()
            survey = survey_lengths(copy.data, task.rows, condition.nodes, sizes[-1])
            self.grid = BatchGrid(sizes, survey)

    def plain(self) -> CountedWork:
        """Count one of flame's own methods, or the plain steps that a user's builds on."""
        passes = self._copy.passes
        with self._copy.counting(), self._sparing_the_host():
            forward, lengths = passes.forward(self.grid), self.grid.survey.of_clients
            try:
                loop = self._plain_loop(self._condition)
            except RuntimeError, TypeError:
                if not is_counted_by_running(self._condition):
                    raise
                loop = LoopCounts(forward)  # a user's method may need no gradient, and have none
            work = CountedWork(
                (loop,), forward, {}, lengths, (*self._notes(self._copy),), self._devices
            )
            return self._for_each_client(work)

    def _for_each_client(self, work: CountedWork) -> CountedWork:
        """Add a loop for each choice of settings that `for_client` makes."""
        if not getattr(self._condition.method, "_differs_by_client", False):
            return work
        usual, loops = Workloads(self._condition, work), [*work.loops]
        methods, loop_of = [self._condition.method], dict[str, int]()
        for node, samples in self._task.facts.samples.items():
            own = usual.condition_of(node, samples)
            if own.method not in methods:
                methods.append(own.method)
                loops.append(self._plain_loop(own))
            loop_of[node] = methods.index(own.method)
        return replace(work, loops=(*loops,), loop_of=loop_of)

    def by_running(
        self, plain: CountedWork, learner: Learner, assignment: Assignments, vary: bool
    ) -> CountedWork:
        """Count any method. The other arguments are those of `OwnLoops.count`."""
        copy = self._copy_for_jobs(lambda: plain)
        with copy.counting():
            work = OwnLoops(copy, self.grid, learner).count(plain, assignment, vary)
        if isinstance(copy, SubclassCopy) and not copy.has_differed:
            return plain
        return replace(work, notes=(*self._notes(copy), *self._ignored_work(work, plain)))

    def _copy_for_jobs(self, plain: Callable[[], CountedWork]) -> DeviceCopy:
        if not has_priced_parent(self._condition.method):
            return self._copy
        return SubclassCopy(self._condition, self._task, plain().loops[0])

    def _ignored_work(self, work: CountedWork, plain: CountedWork) -> Iterator[str]:
        """A `work` for a plain step can't stand for operations, so it was meant as a speed."""
        size = self.grid.sizes[-1]
        usual = plain.loops[0].step.at(size, None).flops
        for loop in work.loops if self._condition.hardware else ():
            is_plain = isclose(loop.step.at(size, None).flops, usual, rel_tol=0.01)
            if is_plain and not isclose(loop.declared_work, 1, rel_tol=0.01):
                yield (
                    f"`work={loop.declared_work:.3g}` of a message has no effect, since `hardware`"
                    " times the counted operations, and later values count only relative to it; to"
                    " change a device's speed, pass `controls` to a `system_model`"
                )
                return

    def loop_of(self, counted: CountedWork, learner: Learner, work: Work) -> LoopCounts:
        """Count one more job of a user's method."""
        with self._copy.counting():
            return OwnLoops(self._copy, self.grid, learner).loop_of(work, counted)

    def step(self, learner: Learner, work: Work) -> Counts | None:
        """Count one step of any method on the largest batch; None if it is its parent's."""
        copy = self._copy_for_jobs(self.plain)
        with copy.counting():
            step = OwnLoops(copy, self.grid, learner).step(work)
        return None if isinstance(copy, SubclassCopy) and not copy.has_differed else step

    def gradient(self) -> Counts:
        """Count a forward and a backward pass of the largest batch."""
        with self._copy.counting(), self._sparing_the_host():
            return self._copy.passes.gradient(self.grid.largest)

    def _sparing_the_host(self) -> AbstractContextManager[None]:
        """A model that needs a GPU would take hours on one core, and only its shapes matter."""
        is_large = size_of([*self._copy.model.module.parameters()]) > REAL_BYTES
        return (
            MetaDeviceMode().skipping()
            if is_large and self._task.facts.device != "cpu"
            else nullcontext()
        )

    def _plain_loop(self, condition: Condition) -> LoopCounts:
        """Copies of one sample miss work that depends on the data, as in a mixture of experts."""
        loop = self._copy.passes.loop(condition, self.grid)
        work = Work(self._copy.largest_client, 0, 0, 0, dict(self._task.facts.init))
        batches = batches_of(condition.method, self._task, work, MOST_STEPS)
        by_table, metered = self._copy.plain_step(loop.step, work, batches, condition)
        if metered.is_near(by_table, AS_COPIES):
            return loop
        return replace(loop, step=loop.step.fitted(metered, by_table, 1))

    def _notes(self, copy: DeviceCopy) -> Iterator[str]:
        meter = copy.passes.meter
        if is_quantized(self._copy.model.module):
            yield "quantized layers aren't priced, so this model's time and memory may be far off"
        if meter.uncounted:
            names = ", ".join(f"`{name}`" for name in sorted(meter.uncounted))
            yield f"flame can't count the arithmetic of {names}, and times only its use of memory"
        if self._condition.hardware and (others := meter.dtypes - {"float32"}):
            names = " and ".join(sorted(others))
            yield f"the model multiplies in {names}, but the prices of devices are for float32"
        if length_of(self._copy.data, self.grid.smallest) <= 1:
            yield "flame finds no tensor in the inputs, so all samples count as much as one of them"

    def _batch_sizes(self) -> tuple[int, ...]:
        """Return the sizes to count. Two is the smallest one, as batch norm fails on one sample."""
        method, most = self._condition.method, max(self._task.facts.samples.values())
        if isinstance(method, OnBins):
            return (method.batch_size,)
        largest = min(method.batch_size, most) if isinstance(method, LocalSgd) else most
        return (1,) if largest == 1 else (2, max(largest, 3))


# ---- Counts the forms of messages that appear during a run, and stores their counts with it.


FEWEST_STEPS = 4
"""A shorter job wouldn't show which part of its work is in the steps."""


class FormMeter:
    """A `FormCounter`. One step tells whether a form's work is new, and only that is counted whole.

    work: gets the counts.
    open_learner: returns one with the data of all clients. It is called at the first new form.
    run: the folder whose `work.json` is kept up to date.
    counted: the forms that this meter has counted, with their work.
    """

    def __init__(
        self,
        condition: Condition,
        work: CountedWork,
        open_learner: Callable[[], Learner],
        run: Path | None = None,
    ) -> None:
        self._condition, self._work, self._run = condition, work, run
        self._open_learner = open_learner
        self.counted: list[tuple[CountedForm, LoopCounts]] = []

    def __call__(self, form: MessageForm, kind: int | None, job: PlannedWork) -> LoopCounts | str:
        work, key = self._work, form.key(kind)
        assert work.forms is not None
        if key not in work.forms:
            try:
                loop = self._count(job)
                work.forms[key], work.form_loops[loop.signature] = loop.signature, loop
                self.counted.append((CountedForm(form, kind, job.version, loop.signature), loop))
            except ConfigError as error:  # `fit` may well cope with the client's real job
                work.forms[key] = f"{error.what}; check that `fit` can work on such a message"
            if self._run is not None:
                write_work(self._run, work)
        return work.stored_loop(form, kind)

    def _count(self, job: PlannedWork) -> LoopCounts:
        learner, counter = self._tools
        if job.plan.steps is not None:
            job = replace(job, plan=replace(job.plan, steps=max(job.plan.steps, FEWEST_STEPS)))
        with learner.threads(), scratch_settings(self._condition.method):
            return counter.loop_of(self._work, learner, job)

    @cached_property
    def _tools(self) -> tuple[Learner, WorkCounter]:
        learner = self._open_learner()
        return learner, WorkCounter(self._condition, learner.task)
