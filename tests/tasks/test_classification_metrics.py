"""Scores of evaluations, compared with tables made by hand."""

from math import sqrt

import numpy as np
import pytest

from flame.tasks.classification_metrics import matthews, scores


def test_loss_accuracy_and_recall():
    got = scores(np.array([1.0, 2.0, 3.0, 6.0]), np.array([0, 0, 1, 1]), np.array([0, 1, 1, 1]), 3)
    assert (got.loss, got.score, got.samples) == (3.0, 0.75, 4)
    assert [got.metrics[f"recall_{label}"] for label in range(3)] == [1.0, 2 / 3, None]


def test_matthews_of_two_classes_is_the_textbook_formula():
    tp, tn, fp, fn = 6, 3, 1, 2
    expected = (tp * tn - fp * fn) / sqrt((tp + fp) * (tp + fn) * (tn + fp) * (tn + fn))
    assert matthews(np.array([[tn, tp], [tn + fp, fn + tp], [tn + fn, fp + tp]])) == pytest.approx(
        expected
    )


def test_a_collapse_to_one_class_scores_zero():
    got = scores(np.ones(10), np.zeros(10, np.int64), np.array([0] * 8 + [1] * 2), 2)
    macro = {"macro_f1": 4 / 9, "macro_precision": 0.4, "balanced_accuracy": 0.5}
    assert (got.score, got.metrics) == (0.8, {"mcc": 0.0, "recall_0": 1.0, "recall_1": 0.0} | macro)


def test_perfect_predictions_score_one():
    assert matthews(np.array([[3, 4, 5]] * 3)) == pytest.approx(1.0)
