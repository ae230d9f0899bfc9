"""Adaptive server optimizers, which scale each coordinate by its history (Reddi et al., ICLR'21).

    adagrad  v <- v + G^2                          theta <- theta - lr G / (sqrt(v) + tau)
    adam     m <- b1 m + (1 - b1) G                theta <- theta - lr m' / (sqrt(v') + tau)
             v <- b2 v + (1 - b2) G^2              m' = m / (1 - b1^t), v' = v / (1 - b2^t), t >= 1
    yogi     m as adam                             theta <- theta - lr m / (sqrt(v) + tau)
             v <- v - (1 - b2) G^2 sign(v - G^2)   v starts at tau^2

The length of G cancels. By default Adagrad and Adam are those of torch.optim: v starts at 0, and
Adam corrects the initial bias. With `form: paper` they follow the paper's algorithm 2, as Yogi
does by default: v starts at tau^2, m' = m and v' = v. Betas and tau are the paper's.
"""

from abc import abstractmethod
from typing import Annotated, Any, ClassVar, Literal

import numpy as np
from pydantic import Field, PositiveFloat

from flame.policies.policy import Policy
from flame.policies.server_opt.step import StepView, Wide, descend, wide
from flame.vectors import Vector, elementwise

Form = Literal["torch", "paper"]
Beta = Annotated[float, Field(ge=0, lt=1)]


class Adaptive(Policy):
    """tau: added to the root, so that coordinates with a short history don't jump.
    lr: the server's learning rate.
    """

    reach: ClassVar[str]
    lr: PositiveFloat
    tau: PositiveFloat = 1e-3

    @property
    def gain(self) -> str:
        """The length of G cancels, so only the size of a step is known."""
        return f"about {self.lr:.3g} {self.reach}, whatever G's length (over {self.tau:.3g})"

    def step(
        self, theta: Vector, aggregate: Vector, view: StepView, state: Any
    ) -> tuple[Vector, Any]:
        def moved(x: Vector, first: Any, second: Any) -> Vector:
            return descend(x, self.lr * first / (np.sqrt(second) + self.tau))

        first, second, state = self.moments(wide(aggregate), state)
        return elementwise(moved, theta, first, second), state

    @abstractmethod
    def moments(self, g: Wide, state: Any) -> tuple[Wide, Wide, Any]:
        """Return the direction (p,), its squared scale (p,), and the next state."""


class Adagrad(Adaptive):
    """The state is v (p,). form: whether v starts at 0 (`torch`) or at tau^2 (`paper`)."""

    reach: ClassVar[str] = "/ sqrt(t) per coordinate"
    type: Literal["adagrad"] = "adagrad"
    form: Form = "torch"

    def moments(self, g: Wide, state: Wide | None) -> tuple[Wide, Wide, Any]:
        start = self.tau**2 if self.form == "paper" else 0.0
        seen = (start if state is None else state) + g * g
        return g, seen, seen


class Adam(Adaptive):
    """The state is (t, m, v). form: with bias correction (`torch`), or as in the `paper`.

    beta_1: the decay of the first moment m.
    beta_2: the decay of the second moment v.
    """

    reach: ClassVar[str] = "per coordinate"
    type: Literal["adam"] = "adam"
    beta_1: Beta = 0.9
    beta_2: Beta = 0.99
    form: Form = "torch"

    def moments(self, g: Wide, state: tuple[int, Wide, Wide] | None) -> tuple[Wide, Wide, Any]:
        start = self.tau**2 if self.form == "paper" else 0.0
        t, m, v = state or (0, np.zeros_like(g), np.full_like(g, start))
        t = t + 1
        m = self.beta_1 * m + (1 - self.beta_1) * g
        v = self.beta_2 * v + (1 - self.beta_2) * g * g
        if self.form == "paper":
            return m, v, (t, m, v)
        return m / (1 - self.beta_1**t), v / (1 - self.beta_2**t), (t, m, v)


class Yogi(Adaptive):
    """The state is (m, v).

    v changes by at most (1 - b2) G^2, so a single large G is forgotten more slowly than in Adam.

    beta_1: the decay of the first moment m.
    beta_2: the decay of the second moment v.
    form: whether v starts at tau^2 (`paper`), or at 0 (`torch`), as in Flower.
    """

    reach: ClassVar[str] = "per coordinate in the limit"
    type: Literal["yogi"] = "yogi"
    beta_1: Beta = 0.9
    beta_2: Beta = 0.99
    form: Form = "paper"

    def moments(self, g: Wide, state: tuple[Wide, Wide] | None) -> tuple[Wide, Wide, Any]:
        start = self.tau**2 if self.form == "paper" else 0.0
        m, v = state or (np.zeros_like(g), np.full_like(g, start))
        square = g * g
        m = self.beta_1 * m + (1 - self.beta_1) * g
        v = v - (1 - self.beta_2) * square * np.sign(v - square)
        return m, v, (m, v)
