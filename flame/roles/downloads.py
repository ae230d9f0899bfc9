"""What can be sent to clients: the current weights, and notes on the last commits.

The condition's payload rule chooses from these, given the version that a client has. Weights are
kept as they travel (`payload.wire_dtype`). A payload is made once for all clients with the same
version.

Weights of earlier versions are kept until the next step (`drop_old_weights`): one step may commit
several versions, and the session layer needs the full weights of each version that it sent a
difference for (`weights`).
"""

from collections.abc import Mapping, Sequence
from typing import Any

from flame.config.condition import Condition
from flame.config.uploads import padded
from flame.core.messages import Payload
from flame.core.progress import Progress
from flame.core.tensor import Tensor
from flame.policies.payload import MergedUpload, travelling
from flame.vectors import Layout


class Downloads:
    """weights: `theta`, and the arrays that the method sends with it."""

    def __init__(self, condition: Condition, weights: Mapping[str, Tensor], layout: Layout) -> None:
        self.version, self._condition = 0, condition
        self._rule, self._wire = condition.payload.down, condition.payload.wire_dtype
        self._terms = condition.terms(layout)
        self._full: dict[int, Payload] = {}
        self._notes: dict[int, Any] = {}
        self._made: dict[int | None, Payload] = {}
        self._store(weights)

    @property
    def notes_commits(self) -> bool:
        """Whether the payload rule needs to know what each commit was made of."""
        return self._rule.keeps > 0

    def payload(self, held: int | None) -> Payload:
        """Return the payload for a client that was last sent version `held`."""
        if held not in self._made:
            self._made[held] = padded(self._condition, self._rule.payload(held, self))
        return self._made[held]

    def put(
        self, at: Progress, uploads: Sequence[MergedUpload], weights: Mapping[str, Tensor]
    ) -> None:
        """Store the weights after a commit.

        at: progress before it; uploads: what it was made of.
        """
        if self.notes_commits:
            self._notes[at.model_version] = self._rule.note(at, uploads, self._terms)
            self._notes.pop(at.model_version - self._rule.keeps, None)
        self.version = at.model_version + 1
        self._made.clear()
        self._store(weights)

    def replace(self, weights: Mapping[str, Tensor]) -> None:
        """Store other weights for the current version, before any were sent."""
        self._made.clear()
        self._store(weights)

    def drop_old_weights(self) -> None:
        while len(self._full) > 1 + self._rule.keeps_weights:
            del self._full[min(self._full)]

    # ---- for payload rules

    def full(self) -> Payload:
        """Return the weights of the current version."""
        return self._full[self.version]

    def notes(self, held: int) -> Sequence[Any] | None:
        """Return the notes on the commits since version `held`; None if some are no longer kept."""
        wanted = range(held, self.version)
        return (
            [self._notes[version] for version in wanted]
            if all(version in self._notes for version in wanted)
            else None
        )

    # ---- for the session layer

    def weights(self, version: int) -> Payload:
        """Return the full weights of a version. Raises KeyError if they are no longer kept."""
        return self._full[version]

    def _store(self, weights: Mapping[str, Tensor]) -> None:
        tensors = {name: travelling(values, self._wire) for name, values in weights.items()}
        self._full[self.version] = padded(self._condition, Payload("full", tensors))
