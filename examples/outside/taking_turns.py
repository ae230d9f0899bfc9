"""Two policies of your own: a selector that lets all clients take turns, and a rate that halves
with age.
"""

from typing import ClassVar

from pydantic import PositiveFloat

import flame
from flame.policies.rate import RateView, Weight
from flame.policies.select import SelectView


class TakingTurns(flame.Policy):
    """Choose the clients with the fewest accepted updates; of equals, by name."""

    def choose(self, view: SelectView, want: int, state: None) -> tuple[list[str], None]:
        """At most `want` free clients, sorted by name."""
        ranked = sorted(view.free, key=lambda client: (view.nodes[client].count, client))
        return sorted(ranked[:want]), state


class HalfLife(flame.Policy):
    """Weight 2 ** (-staleness / half_life)."""

    wants_running: ClassVar[bool] = False
    half_life: PositiveFloat = 2.0

    def weigh(self, view: RateView) -> Weight:
        """1 for a fresh update."""
        return Weight(0.5 ** (view.staleness / self.half_life))
