"""Finds a loss or metric that compares each output with every label.

`outputs - y` does that if one has the shape (n, 1) and the other (n,). Some right functions compare
all pairs too, such as a ranking loss. So a number counts as wrong only if it doesn't matter to it
which output belongs to which sample, and does matter once the shapes are equal.
"""

import warnings
from collections.abc import Callable, Mapping
from contextlib import suppress
from math import isclose, isfinite
from typing import Any

import torch
from torch import Tensor

from flame.system.warning import Refusal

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
