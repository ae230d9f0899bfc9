"""Base class of selectors that first ask clients for their loss at the current model.

The server computes the answers, as it does evaluations. No client is selected until they are
there.
"""

from abc import ABC, abstractmethod
from dataclasses import dataclass

from flame.policies.select.view import SelectView


@dataclass(frozen=True, slots=True)
class Question:
    """nodes: the clients to ask. rows: samples that each evaluates; None for all.
    timed: whether the answer takes modelled time, and counts with its bytes and passes.
    """

    nodes: list[str]
    rows: int | None = None
    timed: bool = True


class Asks(ABC):
    """A selector that asks first. `SelectView.answers` has the answers."""

    @property
    def asks(self) -> bool:
        """Whether it asks with its current settings."""
        return True

    @abstractmethod
    def question(self, view: SelectView, want: int) -> Question:
        """Return what to ask in order to select `want` of the free clients. There is at least
        one.
        """
