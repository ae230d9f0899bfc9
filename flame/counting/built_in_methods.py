"""The work of flame's own methods as a device would do it: in plain torch, on the whole model.

flame itself trains through flat vectors, caches and faster kernels, none of which is a device's
work. So these loops are written out here, from what each method declares.

A probe of `perturb: split` counts as one of all tensors. Replaying the server's steps isn't
counted.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import torch
from torch import Tensor
from torch.func import jvp, vmap
from torch.optim.sgd import sgd
from torch.utils._python_dispatch import _disable_current_modes

from flame.config.condition import Condition
from flame.counting.operation_meter import WorkMeter
from flame.counting.sample_batches import BatchGrid, RealBatches
from flame.hardware.counted_work import CountsByShape, LoopCounts
from flame.hardware.counts import Counts
from flame.methods import Backprop, ForwardGradient, LocalSgd, Method
from flame.methods.forward_gradient.estimators import ForwardAd, FromGradient, Slopes
from flame.methods.forward_gradient.perturb.rule import Wide
from flame.methods.steps.optimizer import Optimizer
from flame.methods.steps.torch_loop import clip_gradients
from flame.methods.steps.torch_optimizers import create_optimizer
from flame.policies.class_ancestry import acting_class
from flame.policies.plugins import is_built_in
from flame.tasks.pytorch import nested_tensors
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.model import Model, Way
from flame.tasks.pytorch.objective import Batch
from flame.tasks.pytorch.task import Data
from flame.tasks.task import Objective, Rows
from flame.vectors import Layout, Vector

CountedBatches = BatchGrid | RealBatches
TINY = 1e-12
"""The size of every step here. Only shapes matter, and weights that diverge could be refused."""


class PlainPasses:
    """Passes through a model that nothing else uses.

    meter: has seen all that was counted.
    """

    def __init__(self, model: Model, data: Data, layout: Layout) -> None:
        self._model, self._data, self._layout = model, data, layout
        module = model.module
        self._trained = {name: module.get_parameter(name) for name in layout.names}
        self.meter = WorkMeter([*module.parameters(), *module.buffers()])

    def forward(self, grid: BatchGrid) -> CountsByShape:
        return grid.count(partial(self._counted, self._forward))

    def gradient(self, rows: Rows) -> Counts:
        """Count a forward and a backward pass."""
        return self._counted(self._gradient, rows)

    def slopes(self, method: ForwardGradient, samples: Samples, probes: int) -> Counts:
        """Count the slopes along so many probes."""
        return self._counted_on(partial(self._slopes, method, probes=probes), samples)

    def loop(self, condition: Condition, grid: CountedBatches) -> LoopCounts:
        method = condition.method
        with self.meter:
            held = self._vectors(int(condition.payload.up.remembers))  # what wasn't sent yet
        if isinstance(method, LocalSgd):
            loop = self._local_training(method, grid)
        elif isinstance(method, ForwardGradient):
            slopes = partial(self._slopes, method)
            loop = LoopCounts(grid.count(partial(self._counted, slopes)))
        else:
            is_checkpointed = isinstance(method, Backprop) and method.checkpointed
            way: Way = "recomputing" if is_checkpointed else "either"
            gradient = partial(self._gradient, way=way, training=method.trains)
            loop = LoopCounts(grid.count(partial(self._counted, gradient)))
        del held
        return loop

    def _counted(self, work: Callable[[Any, Any], object], rows: Rows) -> Counts:
        return self._counted_on(work, self._data.read(rows))

    def _counted_on(self, work: Callable[[Any, Any], object], samples: Samples) -> Counts:
        self.meter.take()
        with self.meter:
            work(samples.x, samples.y)
        self._model.module.zero_grad()
        self.meter.forget(nested_tensors.tensors(samples))  # they may be the dataset's own tensors
        return self.meter.take()

    def _vectors(self, count: int) -> list[list[Tensor]]:
        return [[*map(torch.zeros_like, self._trained.values())] for _ in range(count)]

    def _losses(self, x: Any, y: Any, way: Way = "either", at: Any = None) -> Tensor:
        return self._model.losses(self._model.outputs(x, y, at, way), y)

    @torch.no_grad()
    def _forward(self, x: Any, y: Any) -> None:
        self._model.set_mode(False)
        self._losses(x, y)

    def _gradient(self, x: Any, y: Any, way: Way = "either", training: bool = True) -> None:
        model = self._model
        model.set_mode(training)
        losses = self._losses(*model.augmented(x, y) if training else (x, y), way)
        torch.autograd.backward(losses.mean())

    # ---- local training

    def _local_training(self, method: LocalSgd, grid: CountedBatches) -> LoopCounts:
        loop, tensors = method.device_loop(self._layout), [*self._trained.values()]
        with self.meter:
            held = self._vectors(loop.held_vectors)
        update = _update_of(method.optimizer, tensors)

        def step(x: Any, y: Any) -> None:
            for names in loop.trained:
                self._train_only(names)
                self._gradient(x, y)
                if method.max_grad_norm:
                    clip_gradients(tensors, method.max_grad_norm)
                _add_to_gradients(tensors, held)
                update()
                self._model.module.zero_grad()
            self._train_only(None)

        if not method.optimizer.is_plain:  # its state is made in the first step
            self._counted(step, grid.smallest)
        steps = grid.count(partial(self._counted, step))
        if loop.over_data is None:
            return LoopCounts(steps)
        one_pass = self._forward if loop.over_data == "forward" else self._gradient

        def within_the_peak(rows: Rows) -> Counts:
            counts = self._counted(one_pass, rows)
            return Counts(counts.amounts, 0, counts.backward_flops)

        return LoopCounts(steps, over_data=grid.count(within_the_peak))

    def _train_only(self, names: Collection[str] | None) -> None:
        for name, tensor in self._trained.items():
            tensor.requires_grad_(names is None or name in names)

    # ---- forward gradients

    @torch.no_grad()
    def _slopes(self, method: ForwardGradient, x: Any, y: Any, probes: int | None = None) -> None:
        """Draw each probe, measure its slope, and add it to the estimate if that is uploaded.

        probes: their number; None for that of the method.
        """
        estimator = method.estimator
        if isinstance(estimator, FromGradient):
            estimator = estimator.charged_as
        usual = method.perturb.measured_probes or probes or 1
        probes = probes or usual
        estimate = self._vectors(method.up == "dense")
        for _ in range(method.perturb.random_count(self._layout) // self._layout.size - usual):
            for tensor in self._trained.values():
                torch.randn_like(tensor)  # of a candidate that isn't chosen
        if not estimate and not isinstance(estimator, ForwardAd):
            for _ in range(probes):
                self._difference(x, y, None)
            return
        chunk = (estimator.chunk or 1) if isinstance(estimator, ForwardAd) else 1
        measure = self._tangents if isinstance(estimator, ForwardAd) else self._difference
        for done in range(0, probes, chunk):
            along = self._probes(min(chunk, probes - done))
            measure(x, y, along)
            for vector in estimate:
                for total, parts in zip(vector, along, strict=True):
                    for part in parts:
                        total.add_(part, alpha=TINY)
            del along

    def _probes(self, count: int) -> list[Tensor]:
        """Return a tensor (count, ...) for each trained one."""
        return [each.new_empty(count, *each.shape).normal_() for each in self._trained.values()]

    def _difference(self, x: Any, y: Any, probe: Sequence[Tensor] | None) -> None:
        """Without a probe, each move draws it again from its seed, tensor by tensor, as in MeZO."""
        for distance in (TINY, -2 * TINY):
            self._move(probe, distance)
            self._forward(x, y)
        self._move(probe, TINY)

    def _move(self, probe: Sequence[Tensor] | None, distance: float) -> None:
        for place, tensor in enumerate(self._trained.values()):
            tensor.add_(probe[place][0] if probe else torch.randn_like(tensor), alpha=distance)

    def _tangents(self, x: Any, y: Any, probes: Sequence[Tensor]) -> None:
        def losses(*values: Tensor) -> Tensor:
            return self._losses(x, y, "forward", dict(zip(self._trained, values, strict=True)))

        def along(*probe: Tensor) -> Any:
            return jvp(losses, tuple(self._trained.values()), probe)

        self._model.set_mode(False)
        with self._model.forward_mode():
            if len(probes[0]) == 1:
                along(*(part[0] for part in probes))
            else:
                vmap(along, randomness="same")(*probes)


@torch.no_grad()
def _add_to_gradients(tensors: Sequence[Tensor], vectors: Sequence[Sequence[Tensor]]) -> None:
    for vector in vectors:
        for tensor, part in zip(tensors, vector, strict=True):
            if tensor.grad is not None:
                tensor.grad = tensor.grad.to_dense().add_(part)


def _update_of(optimizer: Optimizer, tensors: Sequence[Tensor]) -> Callable[[], object]:
    """Return the step of an optimizer. SGD is a function: the classes import torch's compiler."""
    if optimizer.type != "SGD":
        return create_optimizer(optimizer.type, optimizer.options, TINY, tensors, {}).step
    usual = {"weight_decay": 0, "momentum": 0, "dampening": 0, "nesterov": False, "maximize": False}
    options: Any = {name: optimizer.options.get(name, value) for name, value in usual.items()}
    momenta: dict[Tensor, Tensor | None] = dict.fromkeys(tensors)

    @torch.no_grad()
    def update() -> None:
        moving = [tensor for tensor in tensors if tensor.grad is not None]
        gradients: Any = [tensor.grad for tensor in moving]
        state = [momenta[tensor] for tensor in moving]
        sgd(moving, gradients, state, foreach=False, lr=TINY, **options)
        momenta.update(zip(moving, state, strict=True))

    return update


# ---- Counts a device's slopes, where a user's method measures them with flame's estimator.
#
# flame takes all slopes from one gradient, or from one batched pass. Metering that would make any
# variant of a forward-gradient method far cheaper than the method itself.


Charge = Callable[[ForwardGradient, Samples, int], None]
"""Adds the slopes along so many probes to the counts of a job."""


@dataclass(frozen=True)
class ChargedEstimator:
    """Stands in for the estimator of a method, and gives its slopes out of the meter's sight."""

    method: ForwardGradient
    charge: Charge

    def __getattr__(self, name: str) -> Any:
        return getattr(self.method.estimator, name)

    def measure(self, objective: Objective, theta: Vector, probes: Wide) -> Slopes:
        estimator = self.method.estimator
        if not isinstance(objective, Batch):  # only running it shows what a user's objective does
            return getattr(estimator, "charged_as", estimator).measure(objective, theta, probes)
        with _disable_current_modes():
            self.charge(self.method, objective.samples, len(probes))
            return estimator.measure(objective, theta, probes)


def charging_slopes(method: Method, charge: Charge) -> Method:
    """Return the method with a `ChargedEstimator`, if it has one of flame's estimators."""
    if isinstance(method, ForwardGradient) and is_built_in(acting_class(type(method.estimator))):
        return method.model_copy(update={"estimator": ChargedEstimator(method, charge)})
    return method
