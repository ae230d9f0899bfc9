"""The interface of a rule for K and C."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, Protocol


class Sizes(NamedTuple):
    """goal: K. concurrency: C."""

    goal: int
    concurrency: int


@dataclass(slots=True)
class SizesView:
    """What the rule may use when a cycle opens.

    start: K and C of the condition.
    trainers: N.
    pooled: uploads in the bin when the last cycle closed; 0 for the first cycle.
    committed: whether the last cycle ended with a commit.
    staleness: mean over the updates of the last cycle, in `staleness_unit`; None if it had none.
    variance: V of the bin, as the commit rules saw it at that close; None if they saw none.
    eligible: how many clients can be selected now: they have no work, and are believed available.
    working: how many slots are in use. With `eligible`, it counts the clients that could work.
    threshold: that of the variance gate; None without one.
    iteration: the cycles that the open bin has had; 0 after a commit.
    """

    start: Sizes
    trainers: int
    pooled: int = 0
    committed: bool = False
    staleness: float | None = None
    variance: float | None = None
    eligible: int = 0
    working: int = 0
    threshold: float | None = None
    iteration: int = 0


class SizesRule(Protocol):
    """Base class of a rule for K and C."""

    def sample(self, view: SizesView, state: Any) -> tuple[Sizes, Any]:
        """Return K and C for the cycle that opens, and the next state (None at first)."""
        ...

    def possible(self, start: Sizes, clients: int) -> Sequence[Sizes]:
        """Return all values of K and C that can occur."""
        ...

    def misfit(self, start: Sizes, clients: int) -> str | None:
        """Return why it doesn't fit the condition's K and C, as `reason; remedy`; None if it
        does.
        """
        ...
