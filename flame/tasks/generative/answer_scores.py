"""Scores of whole answers: those that a model would write, and those that it has written."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import fmean
from unicodedata import category, normalize

import numpy as np
from torch import Tensor

from flame.tasks.pytorch.evaluation.criteria import IGNORED, Classes, Metrics, Sums

Accepted = tuple[str, ...] | list[str]
"""All right answers of a row."""
UNSPACED = re.compile(
    "[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff"  # Thai and Lao, Burmese, Khmer
    "\u3005-\u3007\u3040-\u312f\u3400-\u9fff\uf900-\ufaff\uff66-\uff9f\U00020000-\U0003ffff]"
)
"""Scripts without spaces, such as Chinese and Japanese. Each character counts as a word."""
NOT_IN_ENGLISH = re.compile("[^\x00-\xff\u2000-\u206f]")
NEEDS_SIGNS = re.compile(
    r"""(?<!\w)[-.]\d | \d\s?[-/]\s?\d | \d[.:]\d | \d,(?!\d{3}\b)\d  # -5, 3/4, 1.5
    | [+*<=>^|~\\] | \w[-\#]$ | ^-\w                                 # C++, x<y, B-, -x
    | \bA\W*$ | ^\W*(?i:a|an|the)?\W*$                               # the choice A, only signs
    """,
    re.VERBOSE,
)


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


def score_written(written: Sequence[str], references: Sequence[Accepted]) -> dict[str, float]:
    """Return the means of the rows' scores, from 0 to 1, each against the row's best reference.

    Exact match and F1 are SQuAD's, and Rouge-L is the F-measure without stemming.
    """
    from torchmetrics.functional.text import rouge_score

    texts = [normalize("NFC", text.strip()) for text in written]
    accepted = [[normalize("NFC", text.strip()) for text in row] for row in references]
    spaced = [*map(_spaced, texts)], [[*map(_spaced, row)] for row in accepted]
    rouge = rouge_score(*spaced, normalizer=_only_words, rouge_keys="rougeL")
    return {
        "exact_match": _of_squad("exact_match", texts, accepted),
        "strict_match": fmean(text in row for text, row in zip(texts, accepted, strict=True)),
        "f1": _of_squad("f1", *spaced),
        "rouge_l": float(rouge["rougeL_fmeasure"]),
    }


def _of_squad(score: str, written: list[str], accepted: list[list[str]]) -> float:
    from torchmetrics.functional.text import squad

    percent = squad(
        [{"id": str(row), "prediction_text": text} for row, text in enumerate(written)],
        [{"id": str(row), "answers": {"text": texts}} for row, texts in enumerate(accepted)],
    )
    return float(percent[score]) / 100


def _spaced(text: str) -> str:
    """Let spaces part the words of any script. English stays as it is."""
    text = NOT_IN_ENGLISH.sub(lambda sign: " " if category(sign[0])[0] == "P" else sign[0], text)
    return UNSPACED.sub(r" \g<0> ", text)


def _only_words(text: str) -> str:
    """Keep the letters, their marks and the digits of any script."""
    return "".join(each if category(each)[0] in "LMN" else " " for each in text.lower())


def doubts_on_references(
    references: Sequence[Accepted], lengths: Sequence[int], limit: int
) -> Iterator[str]:
    """Yield why the scores may mislead. lengths, limit: in tokens."""
    of_all = f"of {len(references)} test rows have answers that"
    if long := sum(length > limit for length in lengths):
        yield f"{long} {of_all} are longer than the model may write: `task.new_tokens` ({limit})"
    if blurred := sum(any(map(NEEDS_SIGNS.search, row)) for row in references):
        yield (
            f"{blurred} {of_all} depend on signs or articles, which SQuAD's `exact_match` and `f1`"
            " drop, so that 5 matches -5; `strict_match` keeps them"
        )
