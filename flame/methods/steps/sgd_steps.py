"""Plain steps of SGD on the tensors of a module, without `torch.optim.SGD`.

That class imports torch's compiler, which takes seconds, and its hooks and checks are a large part
of a small model's step. The gradients stay as they are, since they may share memory.
"""

from collections.abc import Sequence

import torch
from torch import Tensor

LONG = 1 << 16
"""Tensors with fewer values take their step in one call, which holds all their products at once."""


def take_plain_step(parameters: Sequence[Tensor], lr: float) -> None:
    """x <- x - lr g, for the parameters that have a gradient. Call it without gradient mode.

    The product is rounded before it is subtracted, as in NumPy.
    """
    short: list[Tensor] = []
    gradients: list[Tensor] = []
    has_foreach = hasattr(torch, "_foreach_sub_") and hasattr(torch, "_foreach_mul")
    for parameter in parameters:
        gradient = parameter.grad
        if gradient is None:
            continue
        if gradient.is_sparse or parameter.element_size() < 4:
            parameter.sub_(gradient, alpha=lr)
        elif parameter.numel() >= LONG or not has_foreach:
            parameter.sub_(gradient * lr)
        else:
            short.append(parameter)
            gradients.append(gradient)
    if short:
        torch._foreach_sub_(short, torch._foreach_mul(gradients, lr))
