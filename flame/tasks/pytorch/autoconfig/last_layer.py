"""Finds the layer that a module applies last. `__init__` may list its layers in any order."""

from collections.abc import Callable
from typing import Any

import torch
from torch import nn
from torch.overrides import TorchFunctionMode

from flame.tasks.pytorch.nested_tensors import tensors
from flame.vectors import Layout


class _Uses(TorchFunctionMode):
    """Lists the parameters in the order in which they are computed with."""

    def __init__(self, module: nn.Module) -> None:
        super().__init__()
        self._names = {id(each): name for name, each in module.named_parameters()}
        self.names: list[str] = []

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = func(*args, **(kwargs or {}))
        if isinstance(result, torch.Tensor | tuple) and not isinstance(result, torch.Size):
            given = tensors([*args, *(kwargs or {}).values()])
            self.names += [self._names[id(each)] for each in given if id(each) in self._names]
        return result


def last_layer(module: nn.Module, layout: Layout, forward: Callable[[], object]) -> tuple[str, ...]:
    """Return the tensors of the last layer with a matrix, and those that are applied after it.

    Returns nothing if no such layer is seen, as in a scripted module.
    """
    with torch.no_grad(), _Uses(module) as uses:
        forward()
    shapes = dict(zip(layout.names, layout.shapes, strict=True))
    used = [name for name in uses.names if name in shapes]
    matrices = [name for name in used if len(shapes[name]) > 1 and name not in layout.norms]
    if not matrices:
        return ()
    later = used[len(used) - 1 - used[::-1].index(matrices[-1]) :]
    layer = matrices[-1].rpartition(".")[0]
    own = [name for name in layout.names if layer and name.rpartition(".")[0] == layer]
    return tuple(name for name in layout.names if name in later or name in own)
