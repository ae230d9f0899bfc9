"""Decides whether so many scored rows are trained on that the score would be wrong."""

from collections import Counter
from collections.abc import Hashable, Iterable

from flame.errors import Misfit
from flame.system.warning import Refusal, ScoreCaveat

SPLIT_ONCE = "split the data once, and use `eval.train_set` to score training rows"
NAME_THE_DATA = "give the file or the subfolder that you mean"
KEEPS_SPLITS = "keeps the published splits"


def is_leak(trained: Iterable[Hashable], scored: Iterable[Hashable], *, are_as_many: bool) -> bool:
    """Whether over a fifth of the scored rows equal a row that occurs once in training.

    A row is its inputs and labels. One that recurs in training, such as "thank you", recurs
    anywhere by nature. And whoever scores the whole training set means to.

    are_as_many: whether the two sets have one size, of which these rows may be samples.
    """
    counts = Counter(trained)
    found = [counts[row] for row in scored]
    return found.count(1) > len(found) / 5 and not (are_as_many and all(found))


def leak_caveat(what: str, *, is_wrong: bool) -> ScoreCaveat:
    return Refusal(what, SPLIT_ONCE) if is_wrong else ScoreCaveat(what)


def as_caveat(stored: str) -> ScoreCaveat:
    """Return a doubt about scores with its class, which prepared data don't keep."""
    if stored.endswith((SPLIT_ONCE, NAME_THE_DATA, KEEPS_SPLITS)):
        return Refusal(*Misfit.of(stored).args)
    return ScoreCaveat(stored)
