"""An optimization as a plug-in: fewer clients work while updates come stale, more while fresh."""

from pydantic import NonNegativeFloat, PositiveInt

import flame
from flame.policies.sizes import Sizes, SizesView


class ByStaleness(flame.Policy):
    """After each cycle, the concurrency C moves by `step`, between the goal K and all N clients.

    low: mean staleness below which C rises. high: above which it falls.
    """

    low: NonNegativeFloat = 1.0
    high: NonNegativeFloat = 3.0
    step: PositiveInt = 1

    def sample(self, view: SizesView, slots: int | None) -> tuple[Sizes, int]:
        """Return K and C of the cycle that opens, and C again as the state for the next call."""
        if slots is None:
            slots = view.start.concurrency
        elif view.staleness is not None and view.staleness > self.high:
            slots -= self.step
        elif view.staleness is not None and view.staleness < self.low:
            slots += self.step
        slots = max(view.start.goal, min(slots, view.trainers))
        return Sizes(view.start.goal, slots), slots

    def possible(self, start: Sizes, clients: int) -> list[Sizes]:
        return [Sizes(start.goal, slots) for slots in range(start.goal, clients + 1)]

    def misfit(self, start: Sizes, clients: int) -> str | None:
        return "`sizes.low` is over `sizes.high`; swap them" if self.low > self.high else None
