"""Felix's rate: a mix of staleness and statistical utility, as used by FluxTune.

    omega = min(1, c (1 + s)^-a + (1 - c) beta(U)),   beta(U) = 1.5 - (1 + U)^-b

beta grows from 0.5 at U = 0 towards 1.5, so a late update of a client with a high loss may still
count a lot. U is Oort's utility, |bin| sqrt(mean of squared per-sample losses).
"""

from typing import Annotated, ClassVar, Literal

from pydantic import Field, PositiveFloat

from flame.policies.policy import Policy
from flame.policies.rate.view import RateView, Weight


class Felix(Policy):
    """c: weight of the staleness term.
    a: the exponent of the staleness.
    b: the exponent of the utility.
    """

    wants_running: ClassVar[bool] = False
    type: Literal["felix"] = "felix"
    c: Annotated[float, Field(ge=0, le=1)] = 0.4
    a: PositiveFloat = 0.25
    b: PositiveFloat = 0.1

    def weigh(self, view: RateView) -> Weight:
        discount = (1 + view.staleness) ** -self.a
        beta = 1.5 - (1 + view.utility) ** -self.b
        return Weight(
            min(self.c * discount + (1 - self.c) * beta, 1.0),
            {"staleness": discount, "utility": beta},
        )
