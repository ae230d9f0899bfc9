"""Applies `task.autocast` where a user's algorithm calls the model, a part of it, or a copy.

The outermost such call runs under autocast and returns float32, as `Model.outputs` does. The rest
of the algorithm, such as its optimizer and its own modules, keeps its precision.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import torch
from torch import nn
from torch.nn.modules.module import register_module_forward_hook, register_module_forward_pre_hook

from flame.tasks.pytorch.model import Model
from flame.tasks.pytorch.nested_tensors import map_tensors, widened

MARK = "_is_autocast_by_flame"
"""An attribute of the model's layers. Copies keep it."""


def mark_layers(module: nn.Module) -> None:
    """Let `autocasting` recognise a model."""
    for layer in module.modules():
        vars(layer)[MARK] = True


@contextmanager
def autocasting(model: Model) -> Iterator[None]:
    """Run the marked layers that are called inside under the model's autocast, if it has one."""
    if model.autocast is None:
        yield
        return
    kind, dtype = model.device.kind, model.autocast
    depth, scope = 0, ExitStack()
    is_ours = False

    def enter(layer: nn.Module, inputs: Any) -> None:
        nonlocal depth, is_ours
        if MARK not in vars(layer):
            return
        depth += 1
        if depth == 1 and (is_ours := not torch.is_autocast_enabled(kind)):
            scope.enter_context(torch.autocast(kind, dtype))

    def leave(layer: nn.Module, inputs: Any, outputs: Any) -> Any:
        nonlocal depth
        if MARK not in vars(layer):
            return None
        depth -= 1
        if depth or not is_ours:
            return None
        scope.close()
        return map_tensors(widened, outputs)

    with (
        scope,
        register_module_forward_pre_hook(enter),
        register_module_forward_hook(leave, always_call=True),
    ):
        yield
