"""`Task.loss` and `Task.metrics`, for a task whose own functions call them through `super`.

Such a call may pass any tensors, so their shapes decide. If `metrics` passes on just what it has
received, the result is the score that flame would report without it.
"""

from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from typing import Any

from torch import Tensor

from flame.core.metric_direction import MACRO
from flame.tasks.pytorch.evaluation.criteria import (
    Binary,
    Classes,
    Criterion,
    Metrics,
    Regression,
    class_axes,
    is_paired,
    mismatch,
    predictions,
)
from flame.tasks.pytorch.nested_tensors import Path


@dataclass
class Defaults:
    """What a single batch doesn't show.

    floats: the criterion for floating-point labels in the shape of the outputs.
    prediction, ignored, probabilities: as the task declares them.
    received: the outputs and labels of the running `metrics`, their predictions and criterion.
    has_scored: `metrics` has called the default. macro: those of what it has received.
    """

    floats: Criterion = field(default_factory=Regression)
    prediction: Path | None = None
    ignored: tuple[float, ...] = ()
    probabilities: bool = False
    received: tuple[Any, Any, Tensor, Criterion] | None = None
    has_scored: bool = False
    macro: Metrics = field(default_factory=dict)

    def criterion_for(self, logits: Tensor, y: Any) -> Criterion:
        """Raises ValueError if there is none."""
        found: Criterion
        if isinstance(y, Tensor) and is_paired(logits, y):
            found = self.floats if y.is_floating_point() else Binary()
        elif isinstance(y, Tensor) and not y.is_floating_point() and class_axes(logits, y):
            found = Classes(class_axes(logits, y)[0], dense=logits.dim() > 2)
        else:
            raise ValueError(mismatch(logits, y))
        if isinstance(found, Classes | Binary):
            found = replace(found, probabilities=self.probabilities)
        return replace(found, ignored=self.ignored)


class DefaultMetrics(Metrics):
    """Gives the macro metrics only by name, so that merging it replaces none of the user's."""

    def __init__(self, logits: Tensor, criterion: Criterion, y: Tensor) -> None:
        super().__init__(criterion.metrics(criterion.add(None, logits, y)))
        self.macro = {name: self.pop(name) for name in MACRO if name in self}

    def __missing__(self, name: str) -> float | None:
        return self.macro[name]


RUNNING: ContextVar[Defaults] = ContextVar("defaults")
"""Those of the task whose function is running."""


def default_loss(outputs: Any, y: Tensor) -> Tensor:
    """Return the losses (b,) of a batch."""
    defaults = RUNNING.get(Defaults())
    logits = predictions(outputs, defaults.prediction)
    return defaults.criterion_for(logits, y).losses(logits, y)


def default_metrics(outputs: Any, y: Tensor) -> Metrics:
    """Return the metrics of a batch, the score first."""
    defaults = RUNNING.get(Defaults())
    defaults.has_scored = True
    if defaults.received and defaults.received[0] is outputs and defaults.received[1] is y:
        found = DefaultMetrics(*defaults.received[2:], y)
        defaults.macro = found.macro
        return found
    logits = predictions(outputs, defaults.prediction).detach()
    return DefaultMetrics(logits, defaults.criterion_for(logits, y), y)
