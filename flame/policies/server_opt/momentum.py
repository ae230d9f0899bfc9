"""Server optimizers with momentum, like torch.optim.SGD without dampening.

                b <- beta b + G
    momentum    theta <- theta - lr b
    nesterov    theta <- theta - lr (G + beta b)

    delayed_nesterov    theta <- theta - lr G / N
        at each N-th    b <- beta b + (the mean of the last N G),  theta <- theta - lr beta b

The first is Polyak's heavy ball (1964), the second the outer step of DiLoCo (Douillard et al.
2023), the third its variant for commits of a single upload (Liu et al. 2024, algorithm 3, c = 0).
"""

from typing import Annotated, Any, Literal, NamedTuple

import numpy as np
from pydantic import Field, PositiveFloat, PositiveInt

from flame.policies.policy import Policy
from flame.policies.server_opt.step import StepView, Wide, descend, wide
from flame.vectors import Vector, elementwise


class Momentum(Policy):
    """Heavy-ball momentum. The state is b (p,).

    lr: the server's learning rate.
    beta: the momentum.
    """

    type: Literal["momentum"] = "momentum"
    lr: PositiveFloat
    beta: Annotated[float, Field(ge=0, lt=1)] = 0.9

    @property
    def gain(self) -> str:
        return (
            f"{self.lr * self._along(1.0, 1.0):.3g} at first, {self.lr / (1 - self.beta):.3g} in"
            " the limit"
        )

    def step(
        self, theta: Vector, aggregate: Vector, view: StepView, state: Wide | None
    ) -> tuple[Vector, Wide]:
        def rolled(before: Vector, g: Vector) -> Vector:
            return self.beta * before + wide(g)

        def moved(x: Vector, g: Vector, ball: Vector) -> Vector:
            return descend(x, self.lr * self._along(wide(g), ball))

        ball: Any = wide(aggregate) if state is None else elementwise(rolled, state, aggregate)
        return elementwise(moved, theta, aggregate, ball), ball

    def _along(self, g: Any, ball: Any) -> Any:
        return ball


class Nesterov(Momentum):
    """Nesterov momentum."""

    type: Literal["nesterov"] = "nesterov"  # type: ignore[assignment]
    lr: PositiveFloat = 0.7

    def _along(self, g: Any, ball: Any) -> Any:
        return g + self.beta * ball


class Gathered(NamedTuple):
    """State of `DelayedNesterov`. momentum: b (p,); total: sum of the last `seen` aggregates."""

    momentum: Wide
    total: Wide
    seen: int


class DelayedNesterov(Policy):
    """N commits make exactly the step that `nesterov` takes on their mean.

    lr: the server's learning rate.
    beta: the momentum.
    period: the rounds between two updates of the momentum, N.
    """

    type: Literal["delayed_nesterov"] = "delayed_nesterov"
    lr: PositiveFloat = 0.7
    beta: Annotated[float, Field(ge=0, lt=1)] = 0.9
    period: PositiveInt = 10

    @property
    def gain(self) -> str:
        limit = self.lr / (1 - self.beta) / self.period
        return f"{self.lr / self.period:.3g} at first, {limit:.3g} in the limit"

    def step(
        self, theta: Vector, aggregate: Vector, view: StepView, state: Gathered | None
    ) -> tuple[Vector, Gathered]:
        g = wide(aggregate)
        momentum, total, seen = state or Gathered(np.zeros_like(g), np.zeros_like(g), 0)
        by, total, seen = g / self.period, total + g, seen + 1
        if seen == self.period:
            momentum = self.beta * momentum + total / self.period
            by, total, seen = by + self.beta * momentum, np.zeros_like(g), 0
        return descend(theta, self.lr * by), Gathered(momentum, total, seen)
