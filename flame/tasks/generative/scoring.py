"""Scores of whole answers: those that a model would write, and those that it has written."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from torch import Tensor

from flame.tasks.pytorch.evaluation.criteria import IGNORED, Classes, Metrics, Sums


@dataclass(frozen=True)
class AnswerTokens(Classes):
    """The accuracy by token, and `whole_answers`: the share of samples without a wrong token.

    The first counts the end of an answer, so guessing one of two words already gives 0.75.
    """

    def add(self, sums: Sums | None, logits: Tensor, y: Tensor) -> Sums:
        is_counted, is_right = y != IGNORED, logits.argmax(-1) == y
        is_whole = (is_right == is_counted).all(1)
        counts = np.array([int(is_right.sum()), int(is_counted.sum()), int(is_whole.sum()), len(y)])
        return counts if sums is None else sums + counts

    def metrics(self, sums: Sums) -> Metrics:
        right, tokens, whole, samples = sums.tolist()
        return {"accuracy": right / tokens, "whole_answers": whole / samples}


def score_written(written: Sequence[str], references: Sequence[str]) -> dict[str, float]:
    """Return SQuAD's exact match and F1, and Rouge-L's F-measure without stemming, from 0 to 1."""
    from torchmetrics.functional.text import rouge_score, squad

    percent = squad(
        [{"id": str(row), "prediction_text": text} for row, text in enumerate(written)],
        [{"id": str(row), "answers": {"text": [text]}} for row, text in enumerate(references)],
    )
    rouge = rouge_score(written, [[text] for text in references], rouge_keys="rougeL")
    return {
        "exact_match": float(percent["exact_match"]) / 100,
        "f1": float(percent["f1"]) / 100,
        "rouge_l": float(rouge["rougeL_fmeasure"]),
    }


def doubts_on_references(
    references: Sequence[str], lengths: Sequence[int], limit: int
) -> Iterator[str]:
    """Yield why right answers may get low scores. lengths, limit: in tokens."""
    of_all = f"of {len(references)} reference answers"
    if long := sum(length > limit for length in lengths):
        yield f"{long} {of_all} are longer than the model may write: `task.new_tokens` ({limit})"
    letters = ([each.isascii() for each in text if each.isalnum()] for text in references)
    if foreign := sum(2 * sum(are_ascii) < len(are_ascii) for are_ascii in letters):
        yield f"{foreign} {of_all} are mostly of other letters than a to z, which Rouge-L ignores"
