"""The interface of an aggregation rule."""

from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass

from flame.core.progress import Progress
from flame.policies.policy import Policy
from flame.vectors import Vector


@dataclass(frozen=True, slots=True)
class AggregateView:
    """The uploads of one commit, in canonical order.

    vectors: n pseudo-gradients (p,).
    rates: their weights after the discount for staleness.
    shares: their weights in the mean, such as numbers of samples; not normalised.
    expected: average number of uploads per commit, whatever the actual number.
    progress: before the commit.
    seed: the condition's; derive all randomness from it and `progress`.
    """

    vectors: Sequence[Vector]
    rates: Sequence[float]
    shares: Sequence[float]
    expected: float
    progress: Progress
    seed: int = 1


class AggregateRule(Policy):
    """Base class of an aggregation rule."""

    @abstractmethod
    def combine(self, view: AggregateView) -> Vector:
        """Return G (p,), in the dtype of the vectors."""

    def misfit(self, uploads: int) -> str | None:
        """Return why it can't combine so few uploads, as `reason; remedy`; None if it can."""
        return None
