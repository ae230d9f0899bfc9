"""Plain gradient descent, with a constant rate, or with one that falls per round as in FwdLLM."""

from typing import TYPE_CHECKING, Literal

from pydantic import PositiveFloat, PositiveInt

from flame.migrations.deprecation import deprecated
from flame.migrations.settings import (
    without_decay,
)
from flame.policies.policy import Policy
from flame.policies.server_opt.step import StepView
from flame.vectors import Vector, stepped


class Sgd(Policy):
    """theta <- theta - lr G.

    rounds: R, the rounds over which the rate falls to 0: lr (R - r) / R in round r. None for a
        constant rate.
    lr: the server's learning rate.
    """

    type: Literal["sgd"] = "sgd"
    lr: PositiveFloat
    rounds: PositiveInt | None = None

    if not TYPE_CHECKING:

        def __init__(self, **fields):
            is_own = "decay" in type(self).model_fields  # of a plug-in that derives from this
            super().__init__(**(fields if is_own else without_decay(fields)))

        __init__.__pydantic_base_init__ = True  # validation doesn't call it

        def __getattr__(self, name):
            if name != "decay":
                return super().__getattr__(name)
            deprecated("Sgd.decay", "Sgd.rounds")
            return "round" if self.rounds else "none"

    @property
    def gain(self) -> str:
        return f"{self.lr:.3g}" + (f", down to 0 over {self.rounds} rounds" if self.rounds else "")

    def step(
        self, theta: Vector, aggregate: Vector, view: StepView, state: None
    ) -> tuple[Vector, None]:
        left = max(self.rounds - view.progress.round, 0) / self.rounds if self.rounds else 1.0
        return stepped(theta, self.lr * left, aggregate), state
