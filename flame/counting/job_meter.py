"""Meters a real job: a client's work on its own batches, with the message that it was sent.

The job is done once more, on a copy of the model as a device has it. A user's method runs as it
is. flame's own methods take their steps in plain torch (`built_in_methods`).
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import cached_property, partial
from itertools import islice
from typing import Any, NamedTuple

import torch
from torch.overrides import TorchFunctionMode
from torch.utils._python_dispatch import _disable_current_modes
from torch.utils._pytree import tree_map

from flame.config.condition import Condition
from flame.core.computations import Work, Worked
from flame.core.tensor import Tensor
from flame.core.work_plan import Effort
from flame.counting.built_in_methods import PlainPasses, charging_slopes
from flame.counting.operation_meter import WorkMeter, unfused
from flame.counting.sample_batches import RealBatches, lengths_of
from flame.errors import ConfigError
from flame.hardware.counted_work import CountsByShape
from flame.hardware.counts import Counts
from flame.methods import Algorithm, ForwardGradient, LocalSgd, Method
from flame.methods.algorithm.wire_format import OWN
from flame.methods.bins import OnBins
from flame.policies.class_ancestry import own_members
from flame.policies.plugins import outside
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.result_comparison import function_of
from flame.system.tracebacks import user_line
from flame.tasks.generators import seeded
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.task import Data, TorchTask
from flame.tasks.task import OpenTask, Rows
from flame.tasks.task_views import view_of
from flame.tasks.torch_mode import with_gradients
from flame.vectors import from_bfloat16, vector


def is_counted_by_running(condition: Condition) -> bool:
    """Whether only running the method shows what it does, as for code of the user's."""
    method = condition.method
    has_own_code = bool(own_members(type(method)) - {"for_client"})
    return has_own_code or method._calls_fit or method.unit_cost(1) is None


class MeteredJob(NamedTuple):
    """kept: the client's state after it. effort: as in `Worked`. passes: as in `PublicRows`."""

    counts: Counts
    kept: Mapping[str, Tensor]
    effort: Effort | None
    inference_flops: int
    passes: tuple[int, int] | None = None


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


class DeviceCopy:
    """The task's model as a client's device has it, on the CPU. Raises ConfigError."""

    def __init__(self, condition: Condition, task: OpenTask) -> None:
        if not isinstance(task, TorchTask):
            raise ConfigError(
                f"work is counted on a torch model, but `task: {condition.task.type}` has none",
                "use a `flame.Task`, `task: text` or `task: generative`, or give `delays` in place"
                " of `hardware` and `count_work`",
            )
        self.condition, self.task = condition, task
        with self.counting():
            self.model, self.data = task.on_device()
            self.passes = PlainPasses(self.model, self.data, task.facts.layout)

    @contextmanager
    def counting(self) -> Iterator[None]:
        """Everything that is metered runs inside this."""
        on_cpu = nullcontext() if self.task.facts.device == "cpu" else StayingOnCpu()
        try:
            with seeded(0), with_gradients(), unfused(), on_cpu:
                yield
        except ConfigError as error:
            raise ConfigError(f"the work can't be counted: {error.what}", error.hint) from error
        except Exception as error:  # user code may raise anything
            line = user_line(error, outside(self.condition))
            raise ConfigError(
                f"the work can't be counted: {type(error).__name__}: {error}",
                f"{f'see {line}. ' if line else ''}flame counts on the CPU, also with batches of"
                " copies of one sample. Make that work, or give `delays` in place of `hardware`",
            ) from error

    def plain_step(
        self, table: CountsByShape, work: Work, batches: Sequence[Rows], condition: Condition
    ) -> tuple[Counts, Counts]:
        """Return the mean step of flame's own method on a job: by its table, and metered."""
        self._load(work.given)
        real = RealBatches([rows for rows in batches if len(rows) == len(batches[0])])
        passes = PlainPasses(self.model, self.data, self.task.facts.layout)
        metered = passes.loop(condition, real).step.counts[0][0]
        return self.by_table(table, real.metered, 1 / len(real.metered)), metered

    def by_table(self, table: CountsByShape, batches: Sequence[Rows], times: float = 1) -> Counts:
        """Return what a table gives for so many steps on each of these batches."""
        are_alike = len(table.lengths) == 1
        return Counts.in_sequence(
            (times, table.at(len(rows), None if are_alike else lengths_of(self.data, [rows])))
            for rows in batches
        )

    def job(
        self, learner: Learner, work: Work, rows: Rows | None = None, *, is_cut_short: bool = False
    ) -> MeteredJob:
        """Run a user's method.

        rows: stand for all the client's data.
        is_cut_short: whether it has fewer steps than in the run. flame may then refuse its
            result, for example for lack of a step of its optimizer, but its work counts.
        """
        task, module, slopes = self._as_task, self.model.module, list[Counts]()
        learner = learner.with_method(
            charging_slopes(learner.method, partial(self._charge, slopes))
        )
        if rows is not None:
            held_out = task.held_out(work.node)[:1]
            task = view_of(task, rows=lambda client: rows, held_out=lambda client: held_out)
        meter = WorkMeter([*module.parameters(), *module.buffers()], self.passes.meter)
        sent, copies = self._weights_in(work), dict[str, torch.Tensor]()

        def note_received(tensors: Mapping[str, torch.Tensor]) -> None:
            copies.update((name, tensors[name]) for name in sent if name in tensors)
            meter.set_aside(copies.values())

        if isinstance(self.condition.method, Algorithm):
            meter.set_aside(module.parameters())
            task = view_of(task, note_received=note_received)
        worked = Worked({}, 0, 0.0, 0.0, 0.0)
        with self._as_task.isolated(function_of(work, self.condition.method)):  # removes hooks
            with suppress(ConfigError) if is_cut_short else nullcontext(), meter:
                worked = learner.work_on(task, work)
            idle_bytes = sum(  # a weight that was sent is on the device once, even if unused
                weight.nbytes
                for name, weight in sent.items()
                if meter.is_unread(weight) and meter.is_unread(copies.get(name, weight))
            )
            counts = meter.take()
        counts = replace(counts, peak_bytes=counts.peak_bytes + idle_bytes)
        counts = Counts.in_sequence((1, each) for each in (counts, *slopes)) if slopes else counts
        passes = task.public.passes if task.public else None
        return MeteredJob(counts, worked.kept, worked.effort, meter.inference_flops, passes)

    def _charge(
        self, slopes: list[Counts], method: ForwardGradient, samples: Samples, probes: int
    ) -> None:
        with self.counting():
            slopes.append(self._for_slopes.slopes(method, samples, probes))

    @cached_property
    def _for_slopes(self) -> PlainPasses:
        """A job makes the weights views of one vector, on which forward mode takes more work."""
        return PlainPasses(*self.task.on_device(), self.task.facts.layout)

    def _weights_in(self, work: Work) -> dict[str, torch.Tensor]:
        """Return the model's parameters that an algorithm's message has whole."""
        shapes = {key.removeprefix(OWN): each.shape for key, each in work.given.items()}
        if "theta" in work.given:
            shapes |= {name: shape for name, _, shape in self.task.facts.layout.slices()}
        named = self.model.module.named_parameters()
        return {name: weight for name, weight in named if shapes.get(name) == weight.shape}

    @cached_property
    def largest_client(self) -> str:
        samples = self.task.facts.samples
        return max(samples, key=samples.__getitem__)

    @cached_property
    def _as_task(self) -> TorchTask:
        real, task = self.task, TorchTask(self.model, UncountedData(self.data), "", None)
        task.is_metered, task.public = True, real.public
        return view_of(task, facts=real.facts, rows=real.rows, held_out=real.held_out)

    def _load(self, given: Mapping[str, Tensor]) -> None:
        """Where the work depends on the data, it depends on the weights too."""
        layout = self.task.facts.layout
        if "theta" in given:
            theta = torch.tensor(vector(from_bfloat16(given["theta"], layout.dtype)))
            for name, part, shape in layout.slices():
                self.model.module.get_parameter(name).detach().copy_(theta[part].view(shape))


def batches_of(method: Method, task: OpenTask, work: Work, steps: int) -> list[Rows]:
    """Return the samples of each step of a job."""
    if isinstance(method, LocalSgd):
        return [*islice(method.batch_rows(task.rows(work.node), work.seed), steps)]
    if isinstance(method, OnBins):
        return [method.bin(task, work.node, work.bin)]
    return [task.rows(work.node)]


# ---- Keeps counted code on the CPU, although it names a GPU or holds tensors there.


GPU_NAME = re.compile(r"(cuda|mps)(:\d+)?")


class StayingOnCpu(TorchFunctionMode):
    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        if func is torch.Tensor.cuda:
            return _on_cpu(args[0])
        # A device that is made here, or an attribute that is set, may outlast the counting.
        if getattr(func, "__name__", "") not in ("__get__", "__set__", "device"):
            args, kwargs = tree_map(_on_cpu, (args, kwargs))
        return func(*args, **kwargs or {})


def _on_cpu(value: Any) -> Any:
    if isinstance(value, torch.Tensor) and not (value.is_cpu or value.is_meta):
        with _disable_current_modes():  # a client's device makes no such copy
            return value.cpu()
    is_gpu = isinstance(value, str | torch.device) and GPU_NAME.fullmatch(str(value))
    return "cpu" if is_gpu else value
