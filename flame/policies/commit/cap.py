"""A limit on the cycles of one bin."""

from typing import Literal

from pydantic import PositiveInt

from flame.policies.commit.view import BinView
from flame.policies.policy import Policy
from flame.policies.traits import Trait, declares


@declares(Trait.COUNTING)
class Cap(Policy):
    """Commit, with reason `cap`, when the bin has taken `max` cycles.

    max: the most cycles of a bin.
    """

    type: Literal["cap"] = "cap"
    max: PositiveInt

    def reason(self, view: BinView, state: None) -> tuple[str | None, None]:
        return ("cap" if view.iteration + 1 >= self.max else None), state
