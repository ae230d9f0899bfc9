"""The local step in a form that a CUDA graph can hold: SGD without dampening, Adam or AdamW.

The optimizers are torch's fused ones. The rate is a tensor, so that a schedule needs no new graph.
Jobs without a graph take this step too, and so have the same bits.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, NamedTuple

import torch
from torch import Tensor

from flame.methods.steps.optimizer import Optimizer
from flame.methods.steps.torch_loop import TorchLoop
from flame.methods.steps.torch_optimizers import CHOOSE_KERNELS, FUSED, create_optimizer
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.nested_tensors import tensors


class StepKind(NamedTuple):
    """All settings of a step but its rate. They are those of `TorchLoop`."""

    optimizer: Optimizer
    max_norm: float | None
    moving: tuple[str, ...] | None = None
    rounds_as_torch: bool = False


def has_gpu_steps(parameters: Parameters, optimizer: Optimizer) -> bool:
    """Whether `GpuSteps` suit. An optimizer's state of zeros must stand for a fresh one."""
    options = optimizer.options
    is_known = optimizer.type in ("SGD", *FUSED) and not options.get("dampening")
    return parameters.has_gpu_steps and is_known and CHOOSE_KERNELS.isdisjoint(options)


class FusedOptimizer:
    """One of torch's fused optimizers, which also takes sparse and late gradients."""

    def __init__(self, chosen: Optimizer, lr: float, weights: Sequence[Tensor]) -> None:
        options = {**chosen.options, "fused": True}
        optimizer = create_optimizer(chosen.type, options, lr, weights, {})
        self._weights, self._step = weights, optimizer.step
        self.state, self.param_groups = optimizer.state, optimizer.param_groups
        if options.get("momentum"):  # else torch fails if a tensor gets its first gradient late
            for each in weights:
                self.state[each]["momentum_buffer"] = torch.zeros_like(each)

    def zero_grad(self) -> None:
        for each in self._weights:
            each.grad = None

    def step(self) -> None:
        for each in self._weights:
            if (gradient := each.grad) is not None and gradient.is_sparse:
                each.grad = gradient.to_dense()
        self._step()


class GpuSteps(TorchLoop):
    """Steps from a fresh optimizer."""

    def __init__(
        self, parameters: Parameters, kind: StepKind, lr: float, only_delta: bool = False
    ) -> None:
        rate: Any = parameters.flat.new_full((), lr)
        super().__init__(parameters, Optimizer(), rate, kind.max_norm, {}, kind.moving, only_delta)
        self._rate: Tensor = rate
        chosen = kind.optimizer
        if chosen.is_plain and not kind.rounds_as_torch:
            return
        self._optimizer = FusedOptimizer(chosen, lr, self._moving)
        self._optimizer.param_groups[0]["lr"] = rate  # the constructor would read it on the host

    def state_tensors(self) -> list[Tensor]:
        """Return what the optimizer changes beside the parameters."""
        return [*tensors([*self._optimizer.state.values()])] if self._optimizer else []

    def restart(self, lr: float) -> None:
        """Make the optimizer a fresh one, in the same memory."""
        self._rate.fill_(lr)
        if state := self.state_tensors():
            torch._foreach_zero_(state)

    @contextmanager
    def capturing(self) -> Iterator[None]:
        """A fused Adam is always capturable, but demands that flag in a capture, and only there."""
        group = self._optimizer.param_groups[0] if self._optimizer else {}
        group["capturable"] = True
        try:
            yield
        finally:
            group["capturable"] = False
