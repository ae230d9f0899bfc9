"""Clips the norm of G before another server optimizer (Pascanu et al., ICML'13).

    G <- G min(1, norm / ||G||)

The norm is taken over all trainable parameters. A G within the limit keeps its exact bits.
"""

from typing import Annotated, Any, Literal

from pydantic import PositiveFloat

from flame.policies.plugins import slot
from flame.policies.policy import Policy
from flame.policies.server_opt.adaptive import Adagrad, Adam, Yogi
from flame.policies.server_opt.momentum import DelayedNesterov, Momentum, Nesterov
from flame.policies.server_opt.sgd import Sgd
from flame.policies.server_opt.step import ServerStep, StepView
from flame.policies.server_opt.trust_ratio import TrustRatio
from flame.vectors import Vector, clip_norm

# ---- The list of flame's server optimizers. Each can stand alone, or inside `clip`.


PlainOptimizer = Adagrad | Adam | DelayedNesterov | Momentum | Nesterov | Sgd | TrustRatio | Yogi


Plain = Annotated[PlainOptimizer, *slot("server step", ServerStep)]


class Clip(Policy):
    """norm: maximum ||G||. before: the optimizer that gets the clipped G."""

    type: Literal["clip"] = "clip"
    norm: PositiveFloat
    before: Plain

    @property
    def gain(self) -> str:
        return f"{self.before.gain}; ||G|| at most {self.norm:.3g}"

    def step(
        self, theta: Vector, aggregate: Vector, view: StepView, state: Any
    ) -> tuple[Vector, Any]:
        return self.before.step(theta, clip_norm(aggregate, self.norm), view, state)
