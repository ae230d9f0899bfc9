"""Select all free clients."""

from typing import Literal

from flame.policies.policy import Policy
from flame.policies.select.view import SelectView
from flame.policies.traits import Trait, declares


@declares(Trait.DP_SAFE, Trait.IMPARTIAL)
class All(Policy):
    """Select every free client, up to the number wanted."""

    type: Literal["all"] = "all"

    def choose(self, view: SelectView, want: int, state: None) -> tuple[list[str], None]:
        return sorted(view.free)[:want], state

    def scores(self, state: None) -> None: ...
