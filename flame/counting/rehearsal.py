"""The work of a user's method, counted by running it on a few copies of one sample.

Three short assignments separate the parts of a long one: with one more step, and with one more
batch of data. The client has its state from an earlier assignment, as it has in all rounds but its
first. Clients whose messages have other shapes are counted apart, and so are all clients if the
first few do different work for the same message.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

import numpy as np
from torch.utils._python_dispatch import _disable_current_modes

from flame.core.compute import PlannedWork, Work
from flame.core.tensor import Tensor
from flame.counting.grid import BatchGrid
from flame.counting.meter import WorkMeter
from flame.hardware.counts import Counts
from flame.hardware.work import LoopCounts
from flame.methods import LocalSgd, Method
from flame.runtime.compute.comparing import function_of
from flame.runtime.compute.learner import Learner
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.task import Data, TorchTask
from flame.tasks.task import Rows
from flame.tasks.views import with_rows

COMPARED_CLIENTS = 8


@dataclass(frozen=True)
class TrialAssignment:
    """What a client is sent. declared_work: the `work` of an algorithm's message."""

    work: Work
    declared_work: float = 1.0

    @property
    def form(self) -> Hashable:
        shapes = tuple((name, tensor.shape) for name, tensor in self.work.given.items())
        return shapes, self.declared_work


class UncountedData(Data):
    """Reads out of the meter's sight, which would take a whole dataset for the client's memory."""

    def __init__(self, data: Data) -> None:
        self._data, self.samples, self.digest = data, data.samples, data.digest

    def rows(self, client: str) -> Rows:
        return self._data.rows(client)

    def test(self) -> Sequence[Rows]:
        return self._data.test()

    def read(self, rows: Rows) -> Samples:
        with _disable_current_modes():
            return self._data.read(rows)


class Rehearsal:
    """task: on the device's model, which nothing else uses, and on `UncountedData`.

    meter: has seen all that was counted.
    """

    def __init__(self, learner: Learner, method: Method, task: TorchTask, grid: BatchGrid) -> None:
        self._learner, self._method, self._task, self._grid = learner, method, task, grid
        module = task.model.module
        self.meter = WorkMeter([*module.parameters(), *module.buffers()])

    def loops(
        self, clients: Sequence[str], assignment: Callable[[str], TrialAssignment], vary: bool
    ) -> tuple[tuple[LoopCounts, ...], dict[str, int]]:
        """Return the different loops, and which one each client has unless it has the first.

        vary: whether clients may be sent different messages.
        """
        first = [*map(assignment, clients[:COMPARED_CLIENTS])]
        of_first = {(each.form, self._signature(each)) for each in first}
        is_personal = len(of_first) > len({form for form, _ in of_first})
        places: dict[Hashable, int] = {}
        loops, loop_of = list[LoopCounts](), dict[str, int]()
        for client in clients if vary or is_personal else clients[:1]:
            sent = assignment(client)
            key = (sent.form, self._signature(sent) if is_personal else None)
            if key not in places:
                places[key] = len(loops)
                loops.append(self._loop(sent))
            if places[key]:
                loop_of[client] = places[key]
        return tuple(loops), loop_of

    def largest_step(self, sent: TrialAssignment) -> Counts:
        """Count only one step, on the largest batch. That takes a fraction of a whole loop."""
        work, rows = self._with_state(sent), self._grid.largest
        shortest = self._run(work, rows, steps=1)[0]
        if not isinstance(self._method, LocalSgd):
            return shortest
        return Counts.weighted([(1, self._run(work, rows, steps=2)[0]), (-1, shortest)])

    def _with_state(self, sent: TrialAssignment) -> Work:
        kept = self._run(sent.work, self._grid.smallest, steps=1)[1]
        return replace(sent.work, kept=dict(kept))

    def _signature(self, sent: TrialAssignment) -> Hashable:
        return self._run(sent.work, self._grid.smallest, steps=1)[0].flops

    def _loop(self, sent: TrialAssignment) -> LoopCounts:
        work = self._with_state(sent)
        if not isinstance(self._method, LocalSgd):
            return LoopCounts(self._grid.count(lambda rows: self._run(work, rows, steps=1)[0]))
        step, over_data, once = self._grid.count_parts(partial(self._parts, work))
        return LoopCounts(step, over_data, once, sent.declared_work)

    def _parts(self, work: Work, rows: Rows) -> tuple[Counts, Counts, Counts]:
        shortest = self._run(work, rows, steps=1)[0]
        more_steps = self._run(work, rows, steps=2)[0]
        more_data = self._run(work, rows, steps=2, batches=2)[0]
        step = Counts.weighted([(1, more_steps), (-1, shortest)])
        over_data = Counts.weighted([(1, more_data), (-1, more_steps)])
        once = Counts.weighted([(1, shortest), (-1, step), (-1, over_data)])
        return replace(step, peak_bytes=more_steps.peak_bytes), over_data, once

    def _run(
        self, work: Work, rows: Rows, steps: int, batches: int = 1
    ) -> tuple[Counts, Mapping[str, Tensor]]:
        """Count an assignment of a client that has `rows` so many times, and return its state."""
        method, task = self._method, with_rows(self._task, np.tile(rows, batches))
        if isinstance(method, LocalSgd):
            limits = {"steps": steps, "epochs": None, "seconds": None, "batch_size": len(rows)}
            method = method.model_copy(update=limits)
        if isinstance(work, PlannedWork):
            work = replace(work, plan=replace(work.plan, steps=None, samples=None))
        with self._task.isolated(function_of(work, method)):  # which removes hooks, for one
            self.meter.take()
            with self.meter:
                worked = self._learner.with_method(method).work_on(task, work)
            return self.meter.take(), worked.kept
