"""Full weights with every job."""

from typing import Literal

from flame.core.messages import Payload
from flame.policies.payload.rules import DownRule, Shelf
from flame.policies.traits import Trait, declares


@declares(Trait.DP_SAFE)
class AlwaysFull(DownRule):
    """Always send the full weights."""

    type: Literal["always_full"] = "always_full"

    def payload(self, held: int | None, shelf: Shelf) -> Payload:
        return shelf.full()
