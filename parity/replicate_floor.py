"""The replicate floor: how much real runs of one condition differ from each other.

In arrival order, two real runs of one condition differ. A simulation can't be expected to be closer
to a real run than another real run is. So a statistical rung is judged by its tolerance, by chance,
and by this floor:

- It fails when the effect exceeds the tolerance, chance, and every effect among the replicates.
- It passes only when the floor is within the tolerance. Otherwise a difference as large as the
  tolerance can't be told from noise.
- Replicates don't excuse a rung with a tolerance of 0, nor one that judges each run by itself
  (`alone`).

The floor is the largest effect over all ordered pairs of replicates, because some effects depend on
the order. It can excuse a failure, and never causes one.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

from parity.rung import Measure, Rung

OWN = ""
"""Key of the effect of a finding without measures."""


@dataclass(frozen=True, slots=True)
class Floor:
    """How much the replicates differ from each other.

    runs: names of the replicates.
    effects: code of a rung -> name of a measure -> the effect in each ordered pair.
    """

    runs: tuple[str, ...]
    effects: Mapping[str, Mapping[str, tuple[float, ...]]] = field(repr=False)

    @property
    def pairs(self) -> int:
        """Number of ordered pairs."""
        return len(self.runs) * (len(self.runs) - 1)

    def of(self, rung: Rung, measure: Measure) -> float | None:
        """Return the largest effect among the replicates; None if it wasn't measured."""
        return max(self._effects(rung, measure.name), default=None)

    def of_number(self, rung: Rung, effect: float, tol: float, ok: bool) -> float | None:
        """Return the worst effect among the replicates, for a rung that compares one number.

        If `ok` shows that more is better, this is the smallest effect, otherwise the largest.
        """
        found = self._effects(rung, OWN)
        more_is_better = effect > tol if ok else effect < tol
        return (min if more_is_better else max)(found, default=None)

    def _effects(self, rung: Rung, name: str) -> tuple[float, ...]:
        return self.effects.get(rung.id, {}).get(name, ())


NONE = Floor((), {})
"""The floor without replicates."""
