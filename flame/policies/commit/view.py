"""The interface of a commit rule."""

from collections.abc import Sequence, Sized
from dataclasses import dataclass
from typing import Any, Protocol, Self

import numpy as np

from flame.errors import ConfigError
from flame.vectors import Vector

KEEP = "keep"
"""The reason if no rule commits: the bin continues."""


class _WithUploads:
    """They are no field, since rules log their view with `dataclasses.asdict`."""

    __slots__ = ("_pool",)

    def _with_uploads(self, pool: Sequence[Vector]) -> Self:
        self._pool = pool
        return self


@dataclass(slots=True)
class BinView(_WithUploads):
    """The bin when a cycle closes.

    iteration: number of earlier closes of this bin.
    uploads: n, the number of pooled uploads.
    variance: V; None for n < 2.
    mean_square: mean over the uploads of ||u||^2 / m; None if no rule may need it.
    vectors: the pooled uploads themselves, read-only.
    """

    iteration: int
    uploads: int
    variance: float | None
    mean_square: float | None = None

    @property
    def vectors(self) -> list[Vector]:
        """The pooled uploads (p,), oldest first and without their rates. They are read-only."""
        if not hasattr(self, "_pool"):
            raise ConfigError(
                "a commit rule reads `view.vectors`, but this run keeps no vector for each upload",
                "put your rule before `agg_goal`, and use a method that uploads whole updates",
            )
        return [np.broadcast_to(vector, vector.shape) for vector in self._pool]

    @property
    def n_eff(self) -> float | None:
        """Number of independent uploads that the pool is worth: 2 mean_square / V. None if
        undefined.
        """
        return (
            2 * self.mean_square / self.variance
            if self.mean_square is not None and self.variance
            else None
        )


class CommitRule(Protocol):
    """Base class of a commit rule."""

    def reason(self, view: BinView, state: Any) -> tuple[str | None, Any]:
        """Return the reason to commit, or None, and the rule's next state."""
        ...


def first_match(
    rules: Sequence[CommitRule], view: BinView, states: Sequence[Any]
) -> tuple[str, list[Any]]:
    """Return the reason of the first rule that commits, or KEEP, and the next states.

    Every rule is called at every close.
    """
    answers = [rule.reason(view, state) for rule, state in zip(rules, states, strict=True)]
    for rule, answer in zip(rules, answers, strict=True):
        if not isinstance(answer, Sized) or len(answer) != 2:
            raise TypeError(
                f'`{type(rule).__name__}.reason` returned {answer!r}; return `("a reason", state)`'
                " to commit, or `(None, state)`"
            )
    return next((reason for reason, _ in answers if reason), KEEP), [state for _, state in answers]
