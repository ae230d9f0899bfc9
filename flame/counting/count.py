"""Counts the work of all clients of a condition."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from flame.config.condition import Condition
from flame.config.fleet.hardware import read_hardware
from flame.counting.grid import BatchGrid
from flame.counting.lengths import length_of, survey_lengths
from flame.counting.meter import WorkMeter, unfused
from flame.counting.passes import PlainPasses
from flame.counting.rehearsal import Rehearsal, TrialAssignment, UncountedData
from flame.errors import ConfigError
from flame.hardware.counts import Counts
from flame.hardware.work import CountedWork
from flame.methods.bins import OnBins
from flame.methods.local_sgd import LocalSgd
from flame.policies.plugins import outside
from flame.runtime.compute.learner import Learner
from flame.system.tracebacks import user_line
from flame.tasks.generators import seeded
from flame.tasks.grad_mode import with_gradients
from flame.tasks.pytorch.task import TorchTask
from flame.tasks.pytorch.weights import is_quantized
from flame.tasks.task import OpenTask
from flame.tasks.views import view_of


def needs_rehearsal(condition: Condition) -> bool:
    """Whether the method has code of the user's, so that only running it shows what it does."""
    return condition.has_users_method or condition.method.unit_cost(1) is None


class WorkCounter:
    """Counts on a copy of the task's model, on the CPU. Raises ConfigError."""

    def __init__(self, condition: Condition, task: OpenTask) -> None:
        if not isinstance(task, TorchTask):
            raise ConfigError(
                f"work is counted on a torch model, but `task: {condition.task.type}` has none",
                "use a `flame.Task`, `task: text` or `task: generative`, or give `delays` in place"
                " of `hardware` and `count_work`",
            )
        self._condition, self._task = condition, task
        self._devices = read_hardware(condition.hardware or ())
        with self._counting():
            self._model, self._data = task.on_device()
            sizes = self._batch_sizes()
            survey = survey_lengths(self._data, task.rows, condition.nodes, sizes[-1])
            self.grid = BatchGrid(sizes, survey)
            self._passes = PlainPasses(self._model, self._data, task.facts.layout)

    def by_declaration(self) -> CountedWork:
        """Count one of flame's own methods."""
        condition = self._condition
        with self._counting():
            unsent = int(condition.payload.up.remembers)
            loop = self._passes.loop(condition.method, self.grid, held_vectors=unsent)
            return self._completed(self._passes.meter, loops=(loop,))

    def by_rehearsal(
        self, learner: Learner, assignment: Callable[[str], TrialAssignment], vary: bool
    ) -> CountedWork:
        """Count any method. The last two arguments are those of `Rehearsal.loops`."""
        with self._counting():
            rehearsal = self._rehearsal(learner)
            loops, loop_of = rehearsal.loops(self._condition.nodes, assignment, vary)
            return self._completed(rehearsal.meter, loops=loops, loop_of=loop_of)

    def step(self, learner: Learner, sent: TrialAssignment) -> Counts:
        """Count one step of any method on the largest batch."""
        with self._counting():
            return self._rehearsal(learner).largest_step(sent)

    def gradient(self) -> Counts:
        """Count a forward and a backward pass of the largest batch."""
        with self._counting():
            return self._passes.gradient(self.grid.largest)

    def _rehearsal(self, learner: Learner) -> Rehearsal:
        task = TorchTask(self._model, UncountedData(self._data), "", None)
        task = view_of(task, facts=self._task.facts, held_out=self._task.held_out)
        return Rehearsal(learner, self._condition.method, task, self.grid)

    def _completed(self, meter: WorkMeter, **found: object) -> CountedWork:
        return CountedWork(
            forward=self._passes.forward(self.grid),
            lengths=self.grid.survey.of_clients,
            notes=tuple(self._notes(meter)),
            devices=self._devices,
            **found,  # type: ignore[arg-type]
        )

    def _notes(self, meter: WorkMeter) -> Iterator[str]:
        if is_quantized(self._model.module):
            yield "quantized layers aren't priced, so this model's time and memory may be far off"
        if meter.uncounted:
            names = ", ".join(f"`{name}`" for name in sorted(meter.uncounted))
            yield f"flame can't count the arithmetic of {names}; only the bytes count"
        if self._condition.hardware and (others := meter.dtypes - {"float32"}):
            names = " and ".join(sorted(others))
            yield f"the model multiplies in {names}, but the prices of devices are for float32"
        if length_of(self._data, self.grid.smallest) <= 1:
            yield "flame finds no tensor in the inputs, so all samples count as much as one of them"

    def _batch_sizes(self) -> tuple[int, ...]:
        """Return the sizes to count. Two is the smallest one, as batch norm fails on one sample."""
        method, most = self._condition.method, max(self._task.facts.samples.values())
        if isinstance(method, OnBins):
            return (method.batch_size,)
        largest = min(method.batch_size, most) if isinstance(method, LocalSgd) else most
        return (1,) if largest == 1 else (2, max(largest, 3))

    @contextmanager
    def _counting(self) -> Iterator[None]:
        try:
            with seeded(0), with_gradients(), unfused():
                yield
        except ConfigError as error:
            raise ConfigError(f"the work can't be counted: {error.what}", error.hint) from error
        except Exception as error:  # user code may raise anything
            line = user_line(error, outside(self._condition))
            raise ConfigError(
                f"the work can't be counted: {type(error).__name__}: {error}",
                f"{f'see {line}. ' if line else ''}flame counts on the CPU, with batches of copies"
                " of one sample. Make that work, or give `delays` in place of `hardware`",
            ) from error
