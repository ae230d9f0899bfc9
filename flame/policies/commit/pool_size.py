"""Commit at a fixed number of pooled uploads.

Unlike a threshold on V, this number means the same for every perturbation and model.
With n = K it is `agg_goal`.
"""

from typing import Literal

from pydantic import PositiveInt

from flame.policies.commit.view import BinView
from flame.policies.policy import Policy
from flame.policies.traits import Trait, declares


@declares(Trait.COUNTING)
class PoolSize(Policy):
    """Commit, with reason `pool_size`, when the bin has `n` uploads or more.

    n: the uploads that a commit needs.
    """

    type: Literal["pool_size"] = "pool_size"
    n: PositiveInt

    def reason(self, view: BinView, state: None) -> tuple[str | None, None]:
        return ("pool_size" if view.uploads >= self.n else None), state
