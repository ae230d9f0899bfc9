"""Tests a reading of outputs and labels against the gradient of the task's loss.

    classes   at each position that the loss uses, it raises the output of the label
    binary    it raises the outputs whose label is 1, and lowers the others
    values    it pulls each output to its label, from above and from below

A position is used if it has a gradient, which for classes mustn't be the same for all of them. The
unused ones must be exactly those with certain labels, which are then the ignored labels. Since a
batch may lack a label, the loss is also asked about a batch into which every class is planted.
"""

from dataclasses import dataclass, replace
from math import ceil, isclose, isnan
from typing import NamedTuple

import torch
from torch import Tensor

from flame.tasks.pytorch.autoconfig.label_formats import LabelSummary, Reading
from flame.tasks.pytorch.autoconfig.loss_probe import Probe, is_proportional
from flame.tasks.pytorch.evaluation.criteria import (
    IGNORED,
    Binary,
    Classes,
    Criterion,
    Regression,
    is_among,
)
from flame.tasks.pytorch.nested_tensors import Path

PLANTED_VALUES = 1 << 22
"""Most outputs of the batch that has every class. Of a larger vocabulary the first are tried."""


@dataclass(frozen=True)
class Verified:
    """A reading that the loss agrees with. Its criterion has the labels that the loss ignores.

    strength: the size of the gradient, to tell a main output from an auxiliary one.
    is_direct: the loss reads this output, and not just something that was computed from it.
    class_weights: (classes,), if the loss weighs classes differently.
    """

    reading: Reading
    strength: float
    is_direct: bool
    class_weights: Tensor | None = None


class Evidence(NamedTuple):
    """For each position (n,): its label, whether the loss uses it, and whether it agrees."""

    labels: Tensor
    used: Tensor
    agrees: Tensor


def verify(probe: Probe, reading: Reading, labels: LabelSummary) -> Verified | None:
    """Return what the loss shows about a reading; None if it contradicts it or shows nothing."""
    path, criterion = reading.path, reading.criterion
    if isinstance(criterion, Regression):
        return _verify_at(_around_labels(probe, path), probe, reading, labels)
    verified = _verify_at(probe.neutral(path), probe, reading, labels)
    if verified is None and isinstance(criterion, Classes):
        # A penalty on all outputs, such as a z-loss, favours no class where these are equal.
        return _verify_at(probe.neutral(path, spread=0), probe, reading, labels)
    return verified


def _verify_at(at: Tensor, probe: Probe, reading: Reading, labels: LabelSummary) -> Verified | None:
    path, criterion, y = reading.path, reading.criterion, probe.y.cpu()
    slopes = probe.slopes_at(path, at)
    is_direct = slopes is not None
    if slopes is None:
        at, slopes = probe.real(path), probe.real_slopes(path)
    if slopes is None:
        return None
    evidence, weights = _evidence(criterion, at, slopes, y), None
    ignored = _ignored(evidence, criterion)
    if is_direct and ignored is not None and isinstance(criterion, Classes):
        if _leaves_out_classes(criterion, slopes, y):
            return None
        if not criterion.one_hot and (planted := _plant(probe, path, criterion, labels)):
            more, weights = planted
            evidence = Evidence(*map(torch.cat, zip(evidence, more, strict=True)))
            ignored = _ignored(evidence, criterion)
    if ignored is None or not evidence.used.any():
        return None
    verified = Reading(path, replace(criterion, ignored=ignored))
    return Verified(verified, float(slopes.abs().sum()), is_direct, weights)


def has_same_loss(probe: Probe, reading: Reading) -> bool:
    """Whether the loss is the default one, for a model that returns only a copy of its logits."""
    try:
        default = float(reading.criterion.losses(probe.real(reading.path), probe.y.cpu()).mean())
    except IndexError, RuntimeError:  # labels beyond the classes
        return False
    return isclose(default, probe.loss(real=True), rel_tol=1e-5)


def has_same_slopes(probe: Probe, path: Path, criterion: Criterion) -> bool:
    """Whether the loss is the default one of this criterion, but for a factor."""
    draw = torch.Generator().manual_seed(0)
    at = 0.05 + 0.9 * torch.rand(probe.tensors[path].shape, generator=draw)
    slopes = probe.slopes_at(path, at)
    if slopes is None:
        at, slopes = probe.real(path), probe.real_slopes(path)
    at = at.clone().requires_grad_()
    try:
        (default,) = torch.autograd.grad(criterion.losses(at, probe.y.cpu()).mean(), at)
    except IndexError, RuntimeError:  # labels beyond the classes
        return False
    return slopes is not None and is_proportional(slopes, default)


def beyond_labels(probe: Probe, path: Path, criterion: Binary) -> str:
    """Return what the loss takes an unbounded output for, by how it treats one beyond 0 and 1.

    It pushes `logits` further, leaves `probabilities` that it has clamped, and pulls `values` back.
    """
    y = probe.y.cpu().reshape(probe.tensors[path].shape)
    outwards = torch.where(y == 1, 1.0, -1.0)
    slopes = probe.slopes_at(path, 0.5 + 0.75 * outwards)
    if slopes is None:
        if has_same_slopes(probe, path, Regression(ignored=criterion.ignored)):
            return "values"
        is_of_chances = has_same_slopes(probe, path, replace(criterion, probabilities=True))
        return "probabilities" if is_of_chances else "logits"
    pushes = -slopes * outwards
    if (pushes < 0).any():
        return "values"
    return "logits" if pushes.any() or not (y == 0).any() else "probabilities"


def _around_labels(probe: Probe, path: Path) -> Tensor:
    """Return outputs that are a little above and below their labels, in turn."""
    y = probe.y.cpu().reshape(probe.tensors[path].shape).double().nan_to_num(0.5)
    sides = 1.0 - 2 * (torch.arange(y.numel()) % 2).view(y.shape)
    at: Tensor = y + sides * 0.03 * (y.abs() + y.abs().median() + 1e-3)
    # A binary cross-entropy refuses anything else, and on a GPU for good.
    return at.clamp(0.001, 0.999) if probe.is_bounded(path) else at


def _evidence(criterion: Criterion, at: Tensor, slopes: Tensor, y: Tensor) -> Evidence:
    if isinstance(criterion, Classes):
        rows, labels = criterion.flat(slopes, y)
        exists = (labels >= 0) & (labels < rows.shape[1])
        at_label = rows.gather(1, labels.where(exists, 0)[:, None])[:, 0]
        least, most = rows.aminmax(dim=1)
        used = most - least > 1e-4 * most.abs()
        return Evidence(labels, used, exists & (at_label < rows.mean(1)))
    labels, slopes = y.flatten().double(), slopes.flatten()
    if isinstance(criterion, Binary):
        agrees = ((labels == 1) & (slopes < 0)) | ((labels == 0) & (slopes > 0))
        return Evidence(labels, slopes != 0, agrees)
    gaps = at.flatten() - labels
    return Evidence(labels, (slopes != 0) | (gaps == 0), slopes * gaps >= 0)


def _ignored(evidence: Evidence, criterion: Criterion) -> tuple[float, ...] | None:
    """Return the labels that explain the unused positions; None if the evidence is against it."""
    labels, used, agrees = evidence
    if isinstance(criterion, Classes) and criterion.one_hot and (used & (labels < 0)).any():
        return None  # a row of zeros that counts: each output is a question of its own
    counts = labels != IGNORED
    if isinstance(criterion, Regression):
        # A loss with a term on neighbours, such as SSIM, needn't pull every single value.
        counts = torch.ones_like(counts)
        if used.any() and agrees[used].double().mean() < 0.9:
            return None
    elif not agrees[used & counts].all():
        return None
    unused = labels[~used & counts]
    values = sorted(set(unused[~unused.isnan()].tolist()))
    if unused.isnan().any():
        values.append(float("nan"))
    if is_among(labels[used], values).any():
        return None
    if not isinstance(criterion, Classes) and len(values) > 1:
        return None
    return tuple(value if isnan(value) or value % 1 else int(value) for value in values)


def _leaves_out_classes(criterion: Classes, slopes: Tensor, y: Tensor) -> bool:
    """Whether the loss never moves some outputs where it should, as if they were no classes."""
    rows, labels = criterion.flat(slopes, y)
    is_touched = rows != 0
    untouched = (~is_touched.any(0)).nonzero()[:, 0]
    lowers_wrong_classes = (is_touched.sum(1) > 1).any()
    misses_a_label = torch.isin(labels[is_touched.any(1)], untouched).any()
    return bool(misses_a_label or (lowers_wrong_classes and len(untouched)))


def _plant(
    probe: Probe, path: Path, criterion: Classes, labels: LabelSummary
) -> tuple[Evidence, Tensor | None] | None:
    """Return the evidence of a batch that has each class, and the weights of the classes."""
    at, y = probe.neutral(path, spread=0), probe.y.cpu()
    classes, start = at.shape[criterion.axis], int(criterion.shifted)
    room = (y[:, start:] if start else y).numel()
    extremes = [int(label) for label in labels.extremes]
    # On a GPU a label that the loss doesn't expect may end the process.
    occurring = min(classes, max(1, *extremes) + 1) if labels.is_complete else classes
    needed = ceil((occurring + len(extremes)) / max(room, 1))
    repeats = max(1, min(needed, PLANTED_VALUES // at.numel()))
    values = torch.tensor([*dict.fromkeys([*extremes, *range(min(occurring, room * repeats))])])
    y = torch.cat([y] * repeats)
    places = y[:, start:] if start else y
    places.copy_(values[torch.arange(places.numel()) % len(values)].view(places.shape))
    at = torch.cat([at] * repeats)
    if (slopes := probe.slopes_at(path, at, y)) is None:
        return None
    evidence = _evidence(criterion, at, slopes, y)
    sizes = criterion.flat(slopes, y)[0].abs().amax(1)[evidence.agrees & evidence.used]
    weights = torch.zeros(classes)
    weights[evidence.labels[evidence.agrees & evidence.used]] = sizes.float()
    are_unequal = len(sizes) and sizes.max() > 1.001 * sizes.min()
    has_all = room * repeats >= len(values) >= occurring
    return evidence, weights / weights.max() if are_unequal and has_all else None
