"""The loss and metrics for each kind of labels.

    outputs               labels                        loss                   score
    (b, C)                integers (b,), or one-hot     cross-entropy          accuracy
    (b, T, C), (b, C, …)  integers (b, T), (b, …)       the same, over labels  accuracy
    any                   0 and 1, in the same shape    binary cross-entropy   accuracy
    any                   other floats, the same shape  squared error          r2

Integer labels of -100 never count. Metrics come from sums over batches, so no output is kept.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from math import isnan, sqrt
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.nn import functional

from flame.tasks.classification_metrics import class_counts, class_metrics, macro_metrics
from flame.tasks.pytorch.nested_tensors import Path, at_path, is_plain, tensors, widened

IGNORED = -100
NAMES = ("logits", "out", "output", "prediction", "pred")
"""The usual names of predictions among several outputs."""
MOST_TAGS = 256
"""More classes for each token are the words of a language model."""
Metrics = dict[str, float | None]
Sums = NDArray[Any]


@dataclass(frozen=True)
class Criterion(ABC):
    """Loss and metrics for one kind of labels.

    ignored: labels that don't count, beside -100.

    Stored runs have a digest of the `repr`, so fields that came later stay out of it.
    """

    ignored: tuple[float, ...] = field(default=(), repr=False, kw_only=True)

    @abstractmethod
    def losses(self, logits: Tensor, y: Tensor) -> Tensor:
        """Return losses (b,) whose mean is the loss of the batch."""

    @abstractmethod
    def add(self, sums: Sums | None, logits: Tensor, y: Tensor) -> Sums:
        """Add a batch to the sums of the earlier ones."""

    @abstractmethod
    def metrics(self, sums: Sums) -> Metrics:
        """Return the metrics, the score first."""

    def hits(self, logits: Tensor, y: Tensor) -> NDArray[np.bool_]:
        """Return whether each label that counts is predicted."""
        raise NotImplementedError("a regression has no classes")

    def hit_places(self, y: Tensor) -> Tensor | None:
        """Return which labels (b, labels of a sample) `hits` is about; None without classes."""
        return None

    def count(self, y: Tensor) -> Tensor | None:
        """Return the number of labels that the loss is a mean over; None for one a sample."""
        return None

    def aligned(self, logits: Tensor, y: Tensor) -> tuple[Tensor, Tensor]:
        """Return predictions and targets as torchmetrics takes them."""
        if not self.ignored:
            return logits.reshape(y.shape), y
        counts = ~is_among(y, self.ignored)
        return logits.reshape(y.shape)[counts], y[counts]


@dataclass(frozen=True)
class Classes(Criterion):
    """One class for each sample, token or pixel.

    axis: of the classes in the logits.
    shifted: position t predicts label t + 1, as in causal language models of transformers.
    dense: there are many labels in a sample.
    one_hot: the labels have the shape of the logits, and may be shares of several classes.
    probabilities: the model ends with a softmax.
    all_count: the caller has made sure that no label is ignored.
    share_dims: another dataset has such shares beside numbered labels, with so many axes.
    """

    axis: int = 1
    shifted: bool = False
    dense: bool = False
    one_hot: bool = field(default=False, repr=False)
    probabilities: bool = field(default=False, repr=False)
    all_count: bool = field(default=False, repr=False)
    share_dims: int | None = field(default=None, repr=False)

    def losses(self, logits: Tensor, y: Tensor) -> Tensor:
        if self.probabilities:
            logits = logits.clamp(min=torch.finfo(logits.dtype).tiny).log()
        flat, labels = self.flat(logits, y)
        targets = labels
        if has_shares := self._has_shares(y):
            targets = self._rows(y if y.is_floating_point() else y.to(logits.dtype))
        each = functional.cross_entropy(flat, targets, reduction="none")
        if has_shares and self.ignored:
            each = each * (labels != IGNORED)
        if self.dense:
            each = each.view(len(y), -1).sum(1)
        elif self.all_count or (is_plain(labels) and IGNORED not in labels.tolist()):
            return each  # they would be divided by 1
        return _over_counted(each, labels != IGNORED)

    def add(self, sums: Sums | None, logits: Tensor, y: Tensor) -> Sums:
        counts = class_counts(*self._predictions(logits, y), logits.shape[self.axis])
        return counts if sums is None else sums + counts

    def metrics(self, sums: Sums) -> Metrics:
        right, true, predicted = sums
        if not true.any():
            return {"accuracy": None}
        if self.dense and self.axis != 1:  # a column for each word would drown the others
            of_tags = macro_metrics(sums) if len(true) <= MOST_TAGS else {}
            return {"accuracy": int(right.sum()) / int(true.sum()), **of_tags}
        union = true + predicted - right
        overlap = {"mean_iou": float(np.mean(right[union > 0] / union[union > 0]))}
        return class_metrics(sums) | (overlap if self.dense else {}) | macro_metrics(sums)

    def hits(self, logits: Tensor, y: Tensor) -> NDArray[np.bool_]:
        return np.equal(*self._predictions(logits, y))

    def hit_places(self, y: Tensor) -> Tensor:
        return (self.labels(y) != IGNORED).reshape(len(y), -1)

    def count(self, y: Tensor) -> Tensor:
        return (self.labels(y) != IGNORED).sum()

    def aligned(self, logits: Tensor, y: Tensor) -> tuple[Tensor, Tensor]:
        flat, labels = self.flat(logits, y)
        return flat[labels != IGNORED], labels[labels != IGNORED]

    def flat(self, logits: Tensor, y: Tensor) -> tuple[Tensor, Tensor]:
        """Return logits (n, C) and `labels` (n,)."""
        return self._rows(logits), self.labels(y)

    def labels(self, y: Tensor) -> Tensor:
        """Return the class (n,) that each position should predict; -100 if it doesn't count."""
        if self._has_shares(y):
            largest = (y if y.is_floating_point() else y.long()).max(self.axis)
            y = largest.indices.where(largest.values > 0, IGNORED)
        if self.shifted:  # shifting the logits instead would copy them
            y = functional.pad(y[:, 1:].long(), (0, 1), value=IGNORED)
        labels = y.flatten().long()
        return labels.where(~is_among(labels, self.ignored), IGNORED) if self.ignored else labels

    def _has_shares(self, y: Tensor) -> bool:
        return self.one_hot or (y.dim() == self.share_dims and y.shape[self.axis] > 1)

    def _rows(self, values: Tensor) -> Tensor:
        return values.movedim(self.axis, -1).flatten(0, -2) if self.dense else values

    def _predictions(self, logits: Tensor, y: Tensor) -> tuple[Sums, Sums]:
        if self._has_shares(y) and (y.sum(self.axis) > 1.01).any():
            raise ValueError(
                "the labels were taken for one-hot, but a sample has several; add"
                ' `label_kind = "binary"` to the class of the task'
            )
        predicted = logits.argmax(self.axis).flatten().cpu().numpy()
        labels = self.labels(y).cpu().numpy()
        return predicted[labels != IGNORED], labels[labels != IGNORED]


@dataclass(frozen=True)
class Binary(Criterion):
    """Yes or no for each output: one logit, several labels, or a mask.

    probabilities: the model ends with a sigmoid.
    """

    probabilities: bool = False

    def losses(self, logits: Tensor, y: Tensor) -> Tensor:
        truth = y.reshape(len(y), -1).to(logits.dtype)
        counts = self._counts(y).reshape(truth.shape)
        logits, truth = logits.reshape(truth.shape), truth.where(counts, 0)
        if self.probabilities:  # torch fails on NaN, and on a GPU that ends CUDA for the process
            is_nan = logits.isnan()
            each = functional.binary_cross_entropy(
                logits.masked_fill(is_nan, 0), truth, reduction="none"
            )
            each = logits.where(is_nan, each)
        else:
            each = functional.binary_cross_entropy_with_logits(logits, truth, reduction="none")
        return _over_counted((each * counts).sum(1), counts)

    def add(self, sums: Sums | None, logits: Tensor, y: Tensor) -> Sums:
        is_multi_label = y.dim() == 2 and y.shape[1] > 1
        counts = np.vstack([class_counts(*self._predictions(logits, y), 2), [is_multi_label] * 2])
        return counts if sums is None else sums + counts

    def metrics(self, sums: Sums) -> Metrics:
        right, true, predicted, is_multi_label = map(int, sums[:, 1])
        f1 = 2 * right / (true + predicted) if true + predicted else None
        macro = {} if is_multi_label else macro_metrics(sums[:3])  # the counts pool all labels
        return class_metrics(sums[:3]) | {"f1": f1} | macro

    def hits(self, logits: Tensor, y: Tensor) -> NDArray[np.bool_]:
        return np.equal(*self._predictions(logits, y))

    def hit_places(self, y: Tensor) -> Tensor:
        return self._counts(y).reshape(len(y), -1)

    def count(self, y: Tensor) -> Tensor:
        return self._counts(y).sum()

    def aligned(self, logits: Tensor, y: Tensor) -> tuple[Tensor, Tensor]:
        # torchmetrics would take logits for probabilities in a batch where all lie in [0, 1]
        chances = logits if self.probabilities else logits.sigmoid()
        chances, y = super().aligned(chances, y)
        return chances, y.long()

    def _counts(self, y: Tensor) -> Tensor:
        return ~is_among(y, (IGNORED, *self.ignored))

    def _predictions(self, logits: Tensor, y: Tensor) -> tuple[Sums, Sums]:
        predicted = (logits > (0.5 if self.probabilities else 0)).flatten().long().cpu().numpy()
        labels = y.float().where(self._counts(y), IGNORED).flatten().cpu().numpy()
        if not np.isin(labels, (0, 1, IGNORED)).all():
            raise ValueError(
                "with an output for each label, labels must be 0 or 1; for a regression, make them"
                " floats; a label that doesn't count is named with `ignored_label`"
            )
        return predicted[labels != IGNORED], labels[labels != IGNORED].astype(np.int64)


@dataclass(frozen=True)
class Regression(Criterion):
    """A number for each output. r2 compares with the mean of each output.

    If labels are ignored, the others are pooled, as if they were of one output.
    The sums are rows, values, squared and absolute error, spread, and then these means.
    """

    def losses(self, logits: Tensor, y: Tensor) -> Tensor:
        logits, y = logits.reshape(len(y), -1), y.reshape(len(y), -1)
        if not self.ignored:
            return ((logits - y) ** 2).mean(1)
        counts = ~is_among(y, self.ignored)
        return _over_counted(((logits - y.where(counts, 0)) ** 2 * counts).sum(1), counts)

    def count(self, y: Tensor) -> Tensor | None:
        return (~is_among(y, self.ignored)).sum() if self.ignored else None

    def add(self, sums: Sums | None, logits: Tensor, y: Tensor) -> Sums:
        logits, y = self.aligned(logits, y)
        if not len(y):
            return np.zeros(6) if sums is None else sums
        truth = y.cpu().reshape(len(y), -1).double()
        gaps, means = logits.cpu().reshape(truth.shape).double() - truth, truth.mean(0)
        errors = (gaps**2).sum(), gaps.abs().sum(), ((truth - means) ** 2).sum()
        new = np.concatenate([[len(y), gaps.numel(), *map(float, errors)], means.numpy()])
        if sums is None:
            return new
        if len(sums) != len(new):  # rows of different lengths have no mean for each output
            return np.array([*(sums[:4] + new[:4]), np.nan])
        # Chan's update: a difference of two large sums would lose the spread
        shift, share = new[5:] - sums[5:], len(y) / (sums[0] + len(y))
        new[4] += (shift**2).sum() * sums[0] * share
        return np.concatenate([sums[:5] + new[:5], sums[5:] + shift * share])

    def metrics(self, sums: Sums) -> Metrics:
        values, squared, absolute, spread = map(float, sums[1:5])
        if not values:
            return {"r2": None}
        r2 = 1 - squared / spread if spread > 0 else None
        return {"r2": r2, "rmse": sqrt(squared / values), "mae": absolute / values}


def _over_counted(sums: Tensor, counts: Tensor) -> Tensor:
    """Scale the sums (b,) of each sample, so that their mean is that over the labels that count."""
    return sums / (counts.sum(dtype=sums.dtype).clamp(min=1) / len(sums))


def is_among(y: Tensor, values: Iterable[float]) -> Tensor:
    """Return where labels have one of these values, which may be NaN."""
    found = torch.zeros_like(y, dtype=torch.bool)
    for value in values:
        if isnan(value):
            found = found | y.isnan()
        elif value >= 0 or y.dtype.is_signed:  # a byte would take -100 for 156
            found = found | (y == value)
    return found


def is_paired(logits: Tensor, y: Tensor) -> bool:
    """Whether there is a label for each output."""
    if _without_ones(logits.shape) == _without_ones(y.shape):
        return True
    is_flattened = y.is_floating_point() and 2 in (logits.dim(), y.dim())
    return is_flattened and logits.shape[:1] == y.shape[:1] and logits.numel() == y.numel()


def class_axes(logits: Tensor, y: Tensor) -> list[int]:
    """Return the axes of the outputs that may have the classes, the likeliest first."""
    if logits.dim() < 2 or not logits.numel():
        return []
    # A linear layer puts the classes last in memory.
    axes = (-1, 1) if logits.dim() == 3 and logits.stride(-1) == 1 else (1, -1)
    wanted = _without_ones(y.shape)
    return [
        axis
        for axis in (axes if logits.dim() > 2 else (1,))
        if _without_ones(logits.select(axis, 0).shape) == wanted
    ]


def mismatch(logits: Tensor | None, y: Any, kind: str | None = None) -> str:
    """Say why there is no criterion. kind: of the labels, if it is declared."""
    if logits is None or not isinstance(y, Tensor):
        return "the default needs one tensor of outputs, and one of labels"
    labels = f"{str(y.dtype).removeprefix('torch.')} labels {list(y.shape)}"
    if kind is not None:
        return f'outputs {list(logits.shape)} and {labels} don\'t fit `label_kind = "{kind}"`'
    return (
        f"outputs {list(logits.shape)} don't match {labels}; classes are integers, a regression has"
        " a float for each output, and an integer for each output must be 0 or 1"
    )


def _without_ones(shape: torch.Size) -> list[int]:
    return [*shape[:1], *(size for size in shape[1:] if size != 1)]


def logits_of(outputs: Any) -> Tensor | None:
    """Return the predictions among a model's outputs: `logits`, or else the first tensor."""
    if isinstance(outputs, Tensor) and outputs.dim():
        return outputs
    named = (
        outputs if isinstance(outputs, Mapping) else {"logits": getattr(outputs, "logits", None)}
    )
    likely = [named.get(name) for name in NAMES]
    return next((each for each in tensors([likely, outputs]) if each.dim()), None)


def predictions(outputs: Any, path: Path | None = None) -> Tensor:
    """Return an output, or else `logits_of`, in float32 or wider. Raises ValueError if none is."""
    logits = logits_of(outputs) if path is None else at_path(outputs, path)
    if logits is None:
        raise ValueError(f"the model returns `{type(outputs).__name__}`, with no predictions")
    return widened(logits)
