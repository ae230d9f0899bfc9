"""Steps of SGD on the tensors of a module, without `torch.optim.SGD`.

That class imports torch's compiler, which takes seconds, and its hooks and checks are a large part
of a small model's step. The gradients stay as they are, since they may share memory.
"""

from collections.abc import Sequence

import torch
from torch import Tensor
from torch.optim.sgd import sgd

from flame.methods.steps.optimizer import Optimizer

LONG = 1 << 16
"""Tensors with fewer values take their step in one call, which holds all their products at once."""


def take_plain_step(parameters: Sequence[Tensor], lr: float) -> None:
    """x <- x - lr g, for the parameters that have a gradient. Call it without gradient mode.

    The product is rounded before it is subtracted, as in NumPy.
    """
    short: list[Tensor] = []
    gradients: list[Tensor] = []
    for parameter in parameters:
        gradient = parameter.grad
        if gradient is None:
            continue
        if gradient.is_sparse or parameter.element_size() < 4:
            parameter.sub_(gradient, alpha=lr)
        elif parameter.numel() >= LONG:
            parameter.sub_(gradient * lr)
        else:
            short.append(parameter)
            gradients.append(gradient)
    if short:
        torch._foreach_sub_(short, torch._foreach_mul(gradients, lr))


def takes_momentum_steps(optimizer: Optimizer, parameters: Sequence[Tensor]) -> bool:
    """Whether `MomentumSteps` can stand in for this optimizer."""
    options = optimizer.options
    return (
        optimizer.type == "SGD"
        and bool(options.get("momentum"))
        and options.keys() <= {"momentum", "weight_decay"}
        and all(type(value) in (int, float) for value in options.values())
        and all(tensor.is_cpu and tensor.dtype == torch.float32 for tensor in parameters)
    )


class MomentumSteps:
    """The steps of one round, by the function that `torch.optim.SGD` calls."""

    def __init__(
        self, parameters: Sequence[Tensor], lr: float, momentum: float, weight_decay: float = 0
    ) -> None:
        self._parameters, self._lr = parameters, lr
        self._momentum, self._weight_decay = momentum, weight_decay
        self._velocities: dict[Tensor, Tensor | None] = {}

    def step(self) -> None:
        """Move the parameters that have a gradient. Call it without gradient mode."""
        gradients = {each: each.grad for each in self._parameters if each.grad is not None}
        velocities = [self._velocities.get(each) for each in gradients]
        sgd(
            [*gradients],
            [*gradients.values()],
            velocities,
            foreach=False,
            lr=self._lr,
            momentum=self._momentum,
            weight_decay=self._weight_decay,
            dampening=0,
            nesterov=False,
            maximize=False,
        )
        self._velocities.update(zip(gradients, velocities, strict=True))  # it fills in new ones
