"""The words in which screens and figures speak of a condition."""

from collections.abc import Iterable

from flame.config.condition import Condition
from flame.methods.bins import OnBins
from flame.policies.class_ancestry import acting_type


def always_commits(condition: Condition) -> bool:
    """Whether each cycle makes a new model."""
    return [acting_type(rule) for rule in condition.commit] == ["agg_goal"]


def is_in_rounds(condition: Condition) -> bool:
    """Whether a cycle, a commit and a lap are all the same: what FedAvg's papers call a round.

    Such a condition is described with clients and rounds.
    """
    return always_commits(condition) and not isinstance(condition.method, OnBins)


def cycle_word(condition: Condition, committed: Iterable[bool] = ()) -> str:
    """Return what to call the cycles of a run: `round` if each is one, else `cycle`.

    committed: whether each has made a model. A scheduler may close some that don't.
    """
    return "round" if is_in_rounds(condition) and all(committed) else "cycle"


def cycle_name(word: str, cycle: int) -> str:
    """Name a cycle by its number in the records. Cycles count from 0, and rounds from 1."""
    return f"{word} {cycle + (word == 'round')}"
