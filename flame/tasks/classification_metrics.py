"""Metrics of classifiers: accuracy, recall per class and Matthews' coefficient.

Recall per class and Matthews' coefficient reveal a collapse to a single class, which accuracy hides
if classes are unbalanced.
"""

from math import sqrt
from statistics import fmean

import numpy as np
from numpy.typing import NDArray

from flame.core.computations import Evaluated
from flame.core.metric_direction import MACRO
from flame.vectors import Vector, mean


def scores(
    losses: Vector, predicted: NDArray[np.integer], labels: NDArray[np.integer], classes: int
) -> Evaluated:
    """Return the evaluation of predictions (n,), given labels (n,) and losses (n,)."""
    counts = class_counts(predicted, labels, classes)
    metrics = class_metrics(counts) | macro_metrics(counts)
    return Evaluated(mean(losses), metrics.pop("accuracy") or 0.0, len(labels), metrics)


def class_counts(
    predicted: NDArray[np.integer], labels: NDArray[np.integer], classes: int
) -> NDArray[np.int64]:
    """Return (3, classes): how often each class is rightly predicted, is true, and is predicted.

    Counts of batches add up. A confusion table of a vocabulary would have billions of cells.
    """
    if len(labels) and not 0 <= labels.min() <= labels.max() < classes:
        raise ValueError(
            f"the model has {classes} classes, but labels go from {labels.min()} to {labels.max()};"
            " count classes from 0, and mark labels that don't count with -100"
        )
    counted = (labels[predicted == labels], labels, predicted)
    return np.stack([np.bincount(each, minlength=classes) for each in counted])


def class_metrics(counts: NDArray[np.int64]) -> dict[str, float | None]:
    """Return `accuracy`, `mcc`, and `recall_<class>`; None for a class without samples."""
    hits, rows, _ = counts.tolist()
    recall = {
        f"recall_{label}": hit / row if row else None
        for label, (hit, row) in enumerate(zip(hits, rows, strict=True))
    }
    accuracy = sum(hits) / sum(rows) if any(rows) else None
    return {"accuracy": accuracy, "mcc": matthews(counts), **recall}


def macro_metrics(counts: NDArray[np.int64]) -> dict[str, float | None]:
    """Return the means over the classes that are true or predicted, as scikit-learn has them.

    A class that is never predicted has a precision of 0, and an absent one has no recall.
    """
    right, true, predicted = counts[:, counts.any(0)]
    f1, precision = 2 * right / (true + predicted), right / np.maximum(predicted, 1)
    by_class = zip(MACRO, (f1, precision, right[true > 0] / true[true > 0]), strict=True)
    return {name: fmean(values) if len(values) else None for name, values in by_class}


def matthews(counts: NDArray[np.int64]) -> float:
    """Return Matthews' coefficient of `class_counts` (Gorodkin 2004).

    0 if all labels or all predictions are a single class.
    """
    right, true, predicted = counts.tolist()
    total, hits = sum(true), sum(right)
    covariance = hits * total - sum(t * p for t, p in zip(true, predicted, strict=True))
    spread = (total**2 - sum(p * p for p in predicted)) * (total**2 - sum(t * t for t in true))
    return covariance / sqrt(spread) if spread else 0.0
