"""FedBuff's selection (Nguyen et al., AISTATS'22): free slots are refilled uniformly at random.

This draws the same clients as `random` with `every: cycle`. FedBuff differs from it in its rate
and commit rule.
"""

from typing import Literal

from flame.policies.policy import Policy
from flame.policies.select.random import uniform
from flame.policies.select.view import SelectView
from flame.policies.traits import Trait, declares


@declares(Trait.DP_SAFE, Trait.IMPARTIAL)
class FedBuff(Policy):
    """Select uniformly among the free clients."""

    type: Literal["fedbuff"] = "fedbuff"

    def choose(self, view: SelectView, want: int, state: None) -> tuple[list[str], None]:
        return sorted(uniform(view, want)), state

    def scores(self, state: None) -> None: ...
