"""Commit when the pool is worth `n` independent uploads.

    n_eff = 2 mean(||u||^2 / m) / V

For n independent uploads that are mostly noise, E[V] = 2 mean(||u||^2 / m) / n, so n_eff is about
n. This holds for any perturbation and any length of the gradient, so `n` needs no tuning. Uploads
that repeat each other count once. It measures independence, not signal.
"""

from typing import Literal

from pydantic import PositiveFloat

from flame.policies.commit.view import BinView
from flame.policies.policy import Policy


class NEff(Policy):
    """Commit, with reason `n_eff`, when n_eff >= `n`.

    V = 0 with non-zero uploads commits as well, as there is no noise left to measure.

    n: the effective number of uploads that a commit needs.
    """

    type: Literal["n_eff"] = "n_eff"
    n: PositiveFloat

    def reason(self, view: BinView, state: None) -> tuple[str | None, None]:
        if view.variance is None or not view.mean_square:
            return None, state
        return ("n_eff" if 2 * view.mean_square >= self.n * view.variance else None), state
