"""The ways to read an output and its labels, as far as their shapes and values allow.

A reading is a criterion for one output. `flame.tasks.pytorch.autoconfig.metric_choice` chooses
among them.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

import torch
from torch import Tensor

from flame.tasks.pytorch.autoconfig.declarations import Declared
from flame.tasks.pytorch.evaluation.criteria import (
    IGNORED,
    Binary,
    Classes,
    Criterion,
    Regression,
    class_axes,
    is_among,
    is_paired,
)
from flame.tasks.pytorch.nested_tensors import Path


@dataclass(frozen=True)
class Reading:
    """path: the place of the predictions among the outputs."""

    path: Path
    criterion: Criterion


class LabelSummary:
    """What is known of all labels. blocks: all of those in memory, and some of a lazy dataset."""

    def __init__(
        self, blocks: Sequence[Tensor], ignored: tuple[float, ...], *, is_complete: bool
    ) -> None:
        self.is_complete = is_complete
        self._blocks = [block.byte() if block.dtype == torch.bool else block for block in blocks]
        self._blocks = [block for block in self._blocks if block.numel()]
        self._ignored = ignored

    @cached_property
    def extremes(self) -> list[float]:
        """The smallest and the largest label of each block."""
        return sorted({end.item() for block in self._blocks for end in block.aminmax()})

    @cached_property
    def odd(self) -> set[str]:
        """Some of the labels other than 0, 1 and the ignored ones: none, one, or more."""
        found: set[str] = set()
        for block in self._blocks:
            others = block[~is_among(block, (0, 1, IGNORED, *self._ignored))]
            if others.isnan().any():
                found.add("nan")
                others = others[~others.isnan()]
            if len(others):
                found.update(str(end.item()) for end in others.aminmax())
        return found

    def are_rows_one_hot(self) -> bool:
        """Whether the labels are a table with one class in each row."""
        return all(block.dim() == 2 for block in self._blocks) and self.add_up_to_one(1)

    def add_up_to_one(self, axis: int, *, or_zero: bool = False) -> bool:
        """Whether the labels along an axis are one-hot, or shares of classes."""
        for block in self._blocks:
            if block.dim() < 2 or block.shape[axis] < 2 or block.min() < 0:
                return False
            sums = block.sum(axis)
            fits = (sums - 1).abs() < 1e-3
            if not (fits | (sums == 0) if or_zero else fits).all():
                return False
        return True


def readings_of(
    output: Tensor, y: Tensor, labels: LabelSummary, kind: str | None, *, has_loss: bool
) -> list[Criterion]:
    """Return the criteria that fit an output, the likeliest first.

    kind: of the labels, if it is declared.
    has_loss: a loss of the task will decide, so unusual readings are offered too.
    """
    if is_paired(output, y):
        return [*_paired(output, y, labels, kind, has_loss)]
    found: list[Criterion] = []
    if not y.is_floating_point() or kind in ("classes", "next_token"):
        for axis in class_axes(output, y):
            found.append(Classes(axis, dense=output.dim() > 2))
            if output.dim() == 3 and y.dim() == 2 and (has_loss or kind == "next_token"):
                found.append(Classes(axis, shifted=True, dense=True))
    return found


def converted_readings(output: Tensor, y: Tensor) -> list[Criterion]:
    """Return the criteria that fit if the loss converts the labels, which only it can show.

    It may flatten them (b, T) for outputs (b * T, C), or turn floats into classes, or integers
    into the values of a regression.
    """
    if is_paired(output, y):
        are_pictures = y.dtype == torch.uint8 and y.dim() == 4  # these get a warning of their own
        return [] if y.is_floating_point() or are_pictures else [Regression()]
    if y.is_floating_point() and not y.equal(y.round()):
        return []
    if output.dim() == 2 and len(y) < len(output) == y.numel() and output.shape[1] > 1:
        return [Classes(-1, dense=True)]
    axes = class_axes(output, y) if y.is_floating_point() else []
    return [Classes(axis, dense=output.dim() > 2) for axis in axes]


def _paired(
    output: Tensor, y: Tensor, labels: LabelSummary, kind: str | None, has_loss: bool
) -> Iterator[Criterion]:
    """Yield the readings of labels that have a value for each output."""
    is_float = y.is_floating_point()
    axes = (1,) if y.dim() == 2 else (1, -1) if y.dim() > 2 else ()
    by_class = [
        Classes(axis, dense=y.dim() > 2, one_hot=True)
        for axis in axes
        if output.shape == y.shape
        and (kind == "classes" or labels.add_up_to_one(axis, or_zero=has_loss))
    ]
    if kind is not None:
        yield from (*by_class, Binary(), Regression())
    elif not labels.odd:
        yield from (*by_class, Binary())
        if is_float:
            yield Regression()
    else:
        if has_loss and len(labels.odd) == 1:  # the loss may ignore it
            yield Binary()
        if is_float:
            yield from (Regression(), *by_class)


def kind_of(criterion: Criterion) -> str:
    """Return the `label_kind` that declares a criterion."""
    if isinstance(criterion, Classes):
        return "next_token" if criterion.shifted else "classes"
    return "binary" if isinstance(criterion, Binary) else "values"


def is_declared(criterion: Criterion, declared: Declared, dims: int) -> bool:
    """Whether the declarations allow a criterion for an output with so many axes."""
    if declared.label_kind not in (None, kind_of(criterion)):
        return False
    if declared.class_axis is None or not isinstance(criterion, Classes):
        return True
    return criterion.axis % dims == declared.class_axis % dims
