"""Local steps on NumPy vectors, for a task whose steps no torch module takes."""

from collections.abc import Collection, Iterable
from math import prod
from typing import Any

import numpy as np

from flame.methods.method import Answer, Given
from flame.methods.steps.loop_interface import Correction
from flame.methods.steps.optimizer import Step
from flame.vectors import Layout, Vector, norm


def descend_in_stack(
    batches: Iterable[Any], given: Given, x: Vector, lr: float, correction: Correction | None
) -> Answer:
    """Leave all plain steps to the stack that the batches are of."""
    listed = [*batches]
    correct = (lambda gradient, at: correction(gradient, at, given)) if correction else None
    x, losses = listed[0].descend(listed, x, lr, correct)
    return Answer({"delta": given.theta - x}, losses, steps=len(listed), weights=x)


def clipped(gradient: Vector, most: float) -> Vector:
    """Return the gradient (p,) with a norm of at most `most`."""
    return gradient * min(1.0, most / (norm(gradient) + 1e-6))


class OnlyMoving:
    """A step that changes only the tensors `moving`, and clips only their gradient."""

    def __init__(self, step: Step, layout: Layout, moving: Collection[str]) -> None:
        sizes = [*map(prod, layout.shapes)]
        self._step, self._mask = step, np.repeat([name in moving for name in layout.names], sizes)

    def __call__(self, x: Vector, gradient: Vector) -> Vector:
        return np.where(self._mask, self._step(x, gradient), x)

    def clip(self, gradient: Vector, most: float) -> Vector:
        return clipped(np.where(self._mask, gradient, 0), most)
