"""The loop of local steps on a GPU, on a replica of the model and with CUDA graphs.

A job takes the weights and buffers of the task's module, queues all its steps, and pauses. When it
goes on, the module and the generators get what those steps have left. So the rest of the job sees
nothing of the replica, nor of the jobs that have run meanwhile.

A graph is compared with the usual step at its first launch, and if it differs, the run goes on
without graphs. Later comparisons are those of `flame.tasks.pytorch.kernel_replay.comparison`. After
any other error on a replica, such as a capture that fails, the executor computes the job again, and
it then trains the task's own module.
"""

import sys
from collections.abc import Callable, Hashable, Iterable
from contextlib import nullcontext
from functools import cached_property, partial
from itertools import chain
from typing import Any, NamedTuple, cast

import torch
from torch import Tensor

from flame.methods.method import Answer, Bag, Given
from flame.methods.steps.gpu_steps import GpuSteps, StepKind
from flame.methods.steps.loop_interface import Correction
from flame.methods.steps.torch_loop import Correcting
from flame.tasks.generators import generator_states, keep_generators
from flame.tasks.gpu_wait import PAUSE
from flame.tasks.pytorch.cuda_graphs.batches import GpuBatch, PlacedBatch
from flame.tasks.pytorch.cuda_graphs.replicas import Replica, Replicas
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.flat_weights import Parameters, copy_all
from flame.tasks.pytorch.kernel_replay.comparison import is_due, wrong_replay
from flame.tasks.pytorch.nested_tensors import map_tensors, tensors
from flame.vectors import Vector

MOST_GRAPHS = 64
"""In one replica, for one kind of step."""
OF_THE_LOOP = {"lr", "lr_schedule", "steps", "epochs", "seconds"}
"""The settings that differ between jobs. No correction of flame's reads them."""


class GpuLoop:
    """The steps of one job, on a replica if the task has one for it. See `TorchLoop`."""

    def __init__(
        self,
        parameters: Parameters,
        kind: StepKind,
        lr: float,
        correction: Correction | None,
        only_delta: bool,
    ) -> None:
        self._parameters, self._kind, self._lr = parameters, kind, lr
        self._correction, self._only_delta = correction, only_delta

    @cached_property
    def _on_module(self) -> GpuSteps:
        return GpuSteps(self._parameters, self._kind, self._lr, self._only_delta)

    def state(self) -> Bag:
        """Return the optimizer's state. Only methods without replicas ask for it."""
        return self._on_module.state()

    def descend(self, batches: Iterable[Any], given: Given, x: Vector | None) -> Answer:
        """Take a step on each batch from x (p,); None for the module's weights."""
        rest = iter(batches)
        first = next(rest)  # it keeps alive what the default stream has made for this job
        replicas = first.replicas if isinstance(first, GpuBatch) else None
        if replicas is not None and replicas.has_room:
            with replicas.borrowed() as replica:
                steps = self._steps_on(replica, replicas, given)
                return self._descend_on(replica, steps, chain([first], rest), given, x)
        with replicas.measuring() if replicas and replicas.most is None else nullcontext():
            return self._on_module.descend(self._correction, chain([first], rest), given, x)

    def _steps_on(self, replica: Replica, replicas: Replicas, given: Given) -> "CapturedSteps":
        key: Hashable = repr(self._kind)
        if correction := cast(Any, self._correction):
            settings = correction.__self__.model_dump_json(exclude=OF_THE_LOOP)
            key = key, correction.__func__, settings, Correcting.form_of(given)
        steps: CapturedSteps | None = replica.steps.get(key)
        if steps is None:
            correct = Correcting(replica.parameters, correction, given) if correction else None
            steps = replica.steps[key] = CapturedSteps(replica, replicas, key, self._kind, correct)
        return steps

    def _descend_on(
        self,
        replica: Replica,
        steps: "CapturedSteps",
        batches: Iterable[GpuBatch],
        given: Given,
        x: Vector | None,
    ) -> Answer:
        parameters, device = self._parameters, replica.model.device
        if x is not None:
            parameters.load(x)
        copy_all(replica.tensors, replica.originals)
        replica.parameters.flat.copy_(parameters.upload(given.theta))
        steps.restart(self._lr, given)
        with replica.stream.current():
            each = [*map(steps.step, batches)]
            delta, losses = replica.parameters.change(), torch.cat(each)
        if pause := PAUSE.get():
            with keep_generators(), device.keep_generator():
                pause()
        replica.stream.wait()
        parameters.release()
        copy_all(replica.originals, replica.tensors)
        x = given.theta[:0] if self._only_delta else parameters.read()
        # Not on the replica's stream: when any thread frees pinned memory, torch records an event
        # on the stream that has filled it, and that would spoil a capture there.
        sent = {"delta": device.get(delta)}
        return Answer(sent, device.get(losses).astype(x.dtype), steps=len(each), weights=x)


class Graph(NamedTuple):
    """inputs: get a batch before each launch. losses: (b,) after it."""

    launch: Callable[[], None]
    inputs: list[Tensor]
    losses: Tensor

    def run(self, batch: GpuBatch) -> Tensor:
        batch.copy_into(self.inputs)
        self.launch()
        return self.losses.clone()


class CapturedSteps:
    """One kind of step on one replica, with a graph for each usual form of batch."""

    def __init__(
        self,
        replica: Replica,
        replicas: Replicas,
        key: Hashable,
        kind: StepKind,
        correct: Correcting | None,
    ) -> None:
        # Holding the replica itself would make a cycle, which would keep its memory.
        self._model, self._stream, self._tensors = replica.model, replica.stream, replica.tensors
        self._parameters, self._replicas, self._key = replica.parameters, replicas, key
        self._steps, self._correct = GpuSteps(replica.parameters, kind, 1.0), correct
        self._graphs: dict[Hashable, Graph] = {}
        self._seen, self._untried = set[Hashable](), set[Hashable]()

    def restart(self, lr: float, given: Given) -> None:
        """Begin a job. The `flat` of the parameters must be its theta."""
        self._steps.restart(lr)
        if self._correct:
            self._correct.renew(given, self._parameters.flat)

    def step(self, batch: GpuBatch) -> Tensor:
        """Take a step, and return the losses (b,)."""
        form = batch.form  # this reads and augments the samples, which may change a number
        self._replicas.check_values()
        if (graph := self._graphs.get(form)) is None:
            return self._step_without_graph(form, batch)
        if form in self._untried:
            losses, agrees = self._compare(graph, batch)
            self._untried.remove(form)
            if not agrees:
                del self._graphs[form]
                self._replicas.most = 0
            return losses
        self._replicas.launches[key := (self._key, form)] += 1
        if not is_due(self._replicas.launches[key]):
            return graph.run(batch)
        losses, agrees = self._compare(graph, batch)
        if not agrees:
            self._replicas.failure = wrong_replay()
            raise self._replicas.failure
        return losses

    def _step_without_graph(self, form: Hashable, batch: GpuBatch) -> Tensor:
        usual = partial(self._usual_step, batch.on_device)
        may_capture = form is not None and self._replicas.most and len(self._graphs) < MOST_GRAPHS
        if not may_capture or sys.gettrace() is not None:  # a debugger should stop in the model
            return usual()
        if form not in self._seen:  # libraries set themselves up, which a capture forbids
            self._seen.add(form)
            return usual()
        losses, needs_host = self._stream.watch(usual)
        if needs_host:
            self._replicas.most = 0
        else:
            self._graphs[form] = self._capture(batch.on_device)
            self._untried.add(form)
        return losses

    def _usual_step(self, samples: Samples) -> Tensor:
        losses = PlacedBatch(self._model, self._parameters, samples, training=True).backward()
        self._steps.step_on_module(None, self._correct)
        return losses

    def _capture(self, like: Samples) -> Graph:
        samples = map_tensors(torch.clone, like)
        with self._steps.capturing():
            launch, losses = self._stream.capture(partial(self._usual_step, samples))
        return Graph(launch, [*tensors(samples)], losses)

    def _compare(self, graph: Graph, batch: GpuBatch) -> tuple[Tensor, bool]:
        """Take the usual step. Also returns whether the graph, tried before, has had its bits."""
        device, state = self._model.device, [*self._tensors, *self._steps.state_tensors()]
        before = [each.detach().clone() for each in state]
        with device.keep_generator():
            found, drawn = _bits([graph.run(batch), *state]), generator_states(device.name)
        copy_all(state, before)
        losses = self._usual_step(batch.on_device)
        is_equal = torch.equal(found, _bits([losses, *state]))
        return losses, is_equal and drawn == generator_states(device.name)


def _bits(parts: Iterable[Tensor]) -> Tensor:
    flat = (each.detach().reshape(-1).contiguous() for each in parts)
    return torch.cat([each.as_strided(each.shape, (1,)).view(torch.uint8) for each in flat])
