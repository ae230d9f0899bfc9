"""Finds weights that a task's `loss` has outside the model, as the classifier of ArcFace.

Only the model trains. A network in evaluation mode, as that of a perceptual loss, isn't meant to.
"""

from collections.abc import Iterator
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.modules.module import register_module_forward_pre_hook

from flame.system.warning import Doubt, Refusal
from flame.tasks.pytorch.model import Model
from flame.tasks.pytorch.nested import tensors

REMEDIES = (
    "move them into the model, and let it return what the loss needs, or freeze them with"
    " `requires_grad_(False)`"
)


@torch.enable_grad()
def untrained_weights(model: Model, task: Any, outputs: Any, y: Any) -> str | Doubt | None:
    """Say so if the loss of these outputs gives a gradient to weights that nothing will train."""
    outside = _parameters_behind(model.losses(outputs, y)) - {*model.module.parameters()}
    if not outside or not (outside := outside - _parameters_behind(outputs)):
        return None
    called: list[Any] = []
    # Under such a hook a compiled module warns, so usual losses don't get one.
    with register_module_forward_pre_hook(lambda module, _: called.append(module)):
        model.losses(outputs, y)
    # A loss may also compute with the weights of a module without calling it.
    for module in (each for each in (*called, *_in_reach(task)) if isinstance(each, nn.Module)):
        for part in module.modules():
            if part.training and not outside.isdisjoint(part.parameters(recurse=False)):
                return Refusal(
                    f"`loss` uses the weights of a `{type(part).__name__}` outside the model,"
                    " which would never be trained",
                    REMEDIES,
                )
            outside -= {*part.parameters(recurse=False)}
    if not outside:
        return None
    return f"`loss` uses weights outside the model, which are never trained; {REMEDIES}"


def _parameters_behind(values: Any) -> set[Tensor]:
    """Return the parameters to which the gradient of these tensors flows."""
    seen = set[Any]()
    waiting: list[Any] = [each.grad_fn for each in tensors(values)]
    while waiting:
        if (step := waiting.pop()) is not None and step not in seen:
            seen.add(step)
            waiting += (earlier for earlier, _ in step.next_functions)
    leaves = [*tensors(values), *(getattr(step, "variable", None) for step in seen)]
    return {each for each in leaves if isinstance(each, nn.Parameter) and each.requires_grad}


def _in_reach(task: Any) -> Iterator[Any]:
    """Yield the attributes of the task, and the variables of the module that has its loss."""
    for holder in (task, *type(task).__mro__):
        yield from vars(holder).values()
    yield from (task.__pydantic_private__ or {}).values()
    yield from getattr(task.loss, "__globals__", {}).values()
