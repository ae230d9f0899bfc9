"""Finds out how the losses of batches add up to the loss of a whole test set.

A batch's loss is a sum, or a mean over something: samples, labels that count, or labels weighted by
class. A candidate holds if it predicts two things. The loss of a batch follows from those of its
parts. And the gradient by the first sample's output shrinks as the batch's weight grows, which
tells the candidates apart even where all parts have the same loss.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from math import isclose, isfinite, isnan
from typing import Any

import numpy as np
import torch
from torch import Tensor

from flame.tasks.pytorch.autoconfig.declarations import line
from flame.tasks.pytorch.autoconfig.loss_probe import Probe
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import IGNORED, Classes, is_among
from flame.tasks.pytorch.flat_weights import is_hollow
from flame.tasks.pytorch.model import Model, Reduction
from flame.tasks.task import Rows

OVER_SAMPLES = Reduction("a mean over samples")
SUM = Reduction("a sum, shown per sample", is_sum=True)
OF_BATCHES = Reduction("averaged over batches")
ROUGHLY = 0.15
"""How far a loss with noise, or with a term on the whole batch, may be from a sum or a mean."""


@dataclass(frozen=True)
class MeasuredBatch:
    """One batch. slope: the first entry of the gradient that isn't 0; NaN if there is none.

    y: None if the model fails on it.
    """

    y: Any
    size: int
    loss: float
    slope: float


def parts_of(rows: Rows) -> list[Rows]:
    """Cut rows into parts of unequal size. If there are enough, no part is a single row."""
    ends = [0, 2, 5, len(rows)] if len(rows) >= 8 else [0, len(rows) - 1, len(rows)]
    return [rows[start:stop] for start, stop in pairwise(ends)]


def default_reduction(model: Model, samples: Samples) -> Reduction:
    """Return what the default loss is a mean over."""
    assert model.criterion is not None
    if model.criterion.count(samples.y) is not None:
        return Reduction("a mean over labels", model.criterion.count)
    return _over_values(samples.y, samples.size)


def find_reduction(
    model: Model,
    read: Callable[[Rows], Samples],
    rows: Rows,
    class_weights: Tensor | None,
    declared: str | None,
) -> tuple[Reduction, str | None]:
    """Return the reduction of the task's own loss, and a warning if it isn't verified."""
    cuts = parts_of(rows)
    whole = _measure(model, read(rows), real=False)
    # Outputs that are all alike have no correlation, and a miner finds no triplets among them.
    if real := not (whole.loss and isfinite(whole.loss)):
        whole = _measure(model, read(rows), real=True)
    *parts, two = [
        _measure_part(model, read, some, real=real) for some in (*cuts, np.concatenate(cuts[:2]))
    ]
    starts = [parts[0], two]
    means = [*_means(model, whole, class_weights)]
    tolerance = 2e-2 if model.is_half else 1e-4
    holding = [
        reduction
        for reduction in (*means, SUM)
        if _predicts_loss(reduction, whole, parts, tolerance)
        and _predicts_slopes(reduction, whole, starts, 5 * tolerance)
    ]
    if declared is not None:
        allowed = [SUM] if declared == "sum" else means
        chosen = next((reduction for reduction in holding if reduction in allowed), None)
        if chosen or not holding:
            return chosen or allowed[0], None
        return allowed[0], (
            f"the loss behaves like {holding[0].name}, but the task has"
            f" {line('loss_reduction', declared)}, so the test loss depends on `eval.batch_size`"
        )
    if holding:
        return holding[0], None
    is_sum = _predicts_loss(SUM, whole, parts, ROUGHLY)
    is_mean = _predicts_loss(means[0], whole, parts, ROUGHLY)
    if (is_sum or is_mean) and _is_noisy(model, read, rows):
        return SUM if is_sum else means[0], None
    word = "sum" if is_sum else "mean"
    doubt = "of a batch doesn't follow from those of its parts, so the test loss depends"
    if any(isnan(part.loss) for part in parts):
        doubt = "can't be computed for a few samples, so the test loss may depend"
    return SUM if is_sum else OF_BATCHES, (
        f"the loss {doubt} on `eval.batch_size`; flame takes it for a {word}, which"
        f" {line('loss_reduction', word)} confirms"
    )


def _measure_part(
    model: Model, read: Callable[[Rows], Samples], rows: Rows, *, real: bool
) -> MeasuredBatch:
    try:
        return _measure(model, read(rows), real=real)
    except Exception:  # user code may raise anything for a size that it never meets
        return MeasuredBatch(None, len(rows), float("nan"), float("nan"))


def _measure(model: Model, samples: Samples, *, real: bool) -> MeasuredBatch:
    """real: at the model's outputs, and not at neutral ones."""
    probe, slope = Probe(model, samples), float("nan")
    for path in sorted(probe.tensors, key=lambda path: path != model.prediction)[:4]:
        slopes = None if real else probe.slopes_at(path, probe.neutral(path))
        if slopes is None:
            slopes = probe.real_slopes(path)
        if slopes is not None and not is_hollow(slopes) and slopes.any():
            flat = slopes.flatten()
            slope = float(flat[(flat != 0).byte().argmax()])
            break
    return MeasuredBatch(samples.y, samples.size, probe.loss(real=real), slope)


def _is_noisy(model: Model, read: Callable[[Rows], Samples], rows: Rows) -> bool:
    """Whether the data, the model or the loss draw random numbers, even in evaluation."""

    @torch.no_grad()
    def loss() -> float:
        samples = read(rows)
        y = model.place(samples.y)
        return float(model.losses(model.outputs(model.place(samples.x), y), y).mean())

    return abs(loss() - loss()) > 0


def _means(model: Model, whole: MeasuredBatch, class_weights: Tensor | None) -> Iterator[Reduction]:
    """Yield what the loss may be a mean over. Where a batch can't tell, the first is likeliest."""
    criterion, y = model.criterion, whole.y
    if model.has_sample_losses:
        yield OVER_SAMPLES
    if class_weights is not None:
        assert isinstance(criterion, Classes)
        weigh = partial(_weight_of_classes, criterion, class_weights)
        yield Reduction("a mean over labels with class weights", weigh)
    if criterion is not None and criterion.count(y) is not None:
        yield Reduction("a mean over labels", criterion.count)
    if not isinstance(y, Tensor) or not y.numel():
        yield OVER_SAMPLES
        return
    if criterion is None and not y.is_floating_point() and (y == IGNORED).any():
        yield Reduction("a mean over labels", partial(_count_without, IGNORED, 0))
    yield OVER_SAMPLES
    yield _over_values(y, whole.size)
    fillers = [y.min().item(), y.max().item(), y.flatten().mode().values.item(), 0]
    for filler in dict.fromkeys(fillers):
        name = f"a mean over labels other than {filler}"
        for skipped in range(min(y.dim(), 2)):  # a loss may shift the labels by one
            yield Reduction(name, partial(_count_without, filler, skipped))


def _over_values(y: Tensor, size: int) -> Reduction:
    usual = y.numel() / size  # rows of equal length then weigh exactly 1
    return Reduction("a mean over labels", lambda labels: labels.numel() / usual)


def _count_without(filler: float, skipped: int, y: Tensor) -> Tensor:
    return (~is_among(y[:, skipped:] if skipped else y, (filler,))).sum()


def _weight_of_classes(criterion: Classes, weights: Tensor, y: Tensor) -> Tensor:
    labels = criterion.labels(y).cpu()
    return weights[labels[labels != IGNORED]].double().sum()


def _predicts_loss(
    reduction: Reduction, whole: MeasuredBatch, parts: Sequence[MeasuredBatch], tolerance: float
) -> bool:
    if any(part.y is None for part in parts):
        return False
    if reduction.is_sum:
        return isclose(sum(part.loss for part in parts), whole.loss, rel_tol=tolerance)
    with suppress(ZeroDivisionError):
        weights = [reduction.weight(part.y, part.size) for part in parts]
        pairs = zip(parts, weights, strict=True)
        total = sum(part.loss * weight for part, weight in pairs if weight)
        return isclose(total / sum(weights), whole.loss, rel_tol=tolerance)
    return False


def _predicts_slopes(
    reduction: Reduction, whole: MeasuredBatch, starts: Sequence[MeasuredBatch], tolerance: float
) -> bool:
    """starts: batches with the first rows of the whole one."""

    def unreduced(batch: MeasuredBatch) -> float:
        return batch.slope * (1 if reduction.is_sum else reduction.weight(batch.y, batch.size))

    return all(
        isclose(unreduced(start), unreduced(whole), rel_tol=tolerance)
        for start in starts
        if not isnan(start.slope + whole.slope)
    )
