"""FwdLLM's variance gate: commit when the pooled uploads agree (USENIX ATC'24).

    V = ||A - B||^2 / (2 p)     A: mean of the first floor(n/2) uploads, B: mean of the others

Uploads count in the order of their release, without rates unless `weighted`. V is undefined for
n < 2. For independent uploads of `single`,
E[V] = (1/floor(n/2) + 1/ceil(n/2)) / 2 x (1 + 1/p) ||g||^2.
"""

from typing import Literal

from pydantic import PositiveFloat

from flame.policies.commit.view import BinView
from flame.policies.policy import Policy


class Variance(Policy):
    """Commit, with reason `natural`, when V is at or below `threshold`.

    V depends on the perturbation: `single` needs ten times the threshold of mean_of(10).

    weighted: multiply each upload by its rate first, as the original FluxTune did in its
        experiments. A rate of 0.7 halves V, which the other rules and the records then see too.
    threshold: the largest V at which the server commits.
    """

    type: Literal["variance"] = "variance"
    threshold: PositiveFloat
    weighted: bool = False

    def reason(self, view: BinView, state: None) -> tuple[str | None, None]:
        passed = view.variance is not None and view.variance <= self.threshold
        return ("natural" if passed else None), state
