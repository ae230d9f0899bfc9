"""Finds two mistakes in a task's `loss`: broadcasting, and weights outside the model, as the
classifier of ArcFace.

Only the model trains. A network in evaluation mode, as that of a perceptual loss, isn't meant to.
"""

import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from math import isclose, isfinite
from typing import Any

import torch
from torch import Tensor, nn
from torch.nn.modules.module import register_module_forward_pre_hook

from flame.system.warning import Doubt, Refusal
from flame.tasks.pytorch.model import Model
from flame.tasks.pytorch.nested_tensors import tensors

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


# ---- Finds a loss or metric that compares each output with every label.
#
# `outputs - y` does that if one has the shape (n, 1) and the other (n,). Some right functions
# compare all pairs too, such as a ranking loss. So a number counts as wrong only if it doesn't
# matter to it which output belongs to which sample, and does matter once the shapes are equal.


Function = Callable[[Tensor, Tensor], Any]


def broadcast(name: str, function: Function, outputs: Any, y: Tensor) -> Refusal | None:
    """Say so if the task's function of this name does. y: with one label for each sample."""
    if not isinstance(outputs, Tensor) or {outputs.shape, y.shape} != {(len(y),), (len(y), 1)}:
        return None
    # A right function needn't work with other shapes or made-up outputs.
    with suppress(Exception), warnings.catch_warnings(action="ignore"), torch.no_grad():
        perfect = y.to(outputs.dtype)
        blind = _ignores_order(function, perfect.reshape(outputs.shape), y)
        if any(blind.values()):
            matched = _ignores_order(function, perfect, y)
            if any(blind[key] and not matched.get(key, True) for key in blind):
                return Refusal(
                    f"`{name}` compares each output with every label, since torch broadcasts"
                    f" outputs {list(outputs.shape)} against labels {list(y.shape)}",
                    "begin it with `outputs = outputs.reshape(y.shape)`",
                )
    return None


def _ignores_order(function: Function, outputs: Tensor, y: Tensor) -> dict[str, bool]:
    """Return whether each finite number stays the same if the samples get each other's outputs."""

    def numbers(given: Tensor) -> dict[str, float]:
        found = function(given.clone(), y.clone())
        named = found if isinstance(found, Mapping) else {"loss": found}
        return {key: float(torch.as_tensor(each).double().mean()) for key, each in named.items()}

    usual, shifted = numbers(outputs), numbers(outputs.roll(1, 0))
    told = [key for key in usual if isfinite(usual[key] + shifted[key])]
    return {key: isclose(usual[key], shifted[key], rel_tol=1e-5) for key in told}
