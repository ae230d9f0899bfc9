"""FluxTune's gradient-aware rate: a base rate, reduced for updates that point against the others of
the cycle.

    omega = base x align x min(1, var_ref / var)
    align = (cos + 1) / (floor + 1)  where cos < floor, else 1;   0 at cos = -1

cos is the cosine between the update and the running aggregate, the rate-weighted sum of the updates
that this cycle accepted before, in canonical order. The first update of a cycle keeps its base
rate, and so does one whose cosine is undefined (a zero vector).

var is the update's second moment per coordinate, ||u||^2 / p. For forward gradients it is nearly
all noise, and has the scale of the commit gate's V.

The factor of `var_ref` is the original's `inverse_var`, which measures one tensor instead of all.
For p in the thousands, cos ~ N(0, 1/p). At floor 0 every second update is reduced, but only by a
factor of about 1, so the rule has almost no effect. Telemetry shows this in `parts` and `gated`.
"""

from typing import Annotated, ClassVar, Literal

import numpy as np
from pydantic import Field, PositiveFloat

from flame.policies.plugins import slot
from flame.policies.policy import Policy
from flame.policies.rate.constant import Constant
from flame.policies.rate.fedbuff import FedBuff
from flame.policies.rate.felix import Felix
from flame.policies.rate.view import RateRule, RateView, Weight
from flame.vectors import Vector, norm

Base = Annotated[Constant | FedBuff | Felix, *slot("rate", RateRule)]


class GradAware(Policy):
    """base: the rate that is reduced. floor: cosine below which it is reduced.
    var_ref: reference variance; None for no correction by variance.
    """

    wants_running: ClassVar[bool] = True
    type: Literal["grad_aware"] = "grad_aware"
    base: Base = Felix()
    floor: Annotated[float, Field(gt=-1, le=1)] = 0.0
    var_ref: PositiveFloat | None = None

    def weigh(self, view: RateView) -> Weight:
        """Return the reduced weight. `parts` lists all its factors."""
        base = self.base.weigh(view)
        cos = None if view.running is None else cosine(view.delta, view.running)
        gated = cos is not None and cos < self.floor
        align = max(cos + 1, 0.0) / (self.floor + 1) if cos is not None and gated else 1.0
        inverse = self._inverse_variance(view.delta)
        factors = {"cos": cos, "inverse_variance": inverse if self.var_ref else None}
        parts = {"base": base.value, **base.parts, "align": align} | {
            name: part for name, part in factors.items() if part is not None
        }
        return Weight(base.value * align * inverse, parts, gated)

    def _inverse_variance(self, delta: Vector) -> float:
        variance = norm(delta) ** 2 / delta.size
        return 1.0 if self.var_ref is None or variance <= self.var_ref else self.var_ref / variance


def cosine(one: Vector, other: Vector) -> float | None:
    """Return the cosine of the angle between two vectors; None if it is undefined."""
    lengths = norm(one) * norm(other)
    if not 0 < lengths < np.inf:
        return None
    return float(np.add.reduce(one.astype(np.float64) * other)) / lengths
