"""Estimators of the slope d of the loss along a probe v.

    forward_ad           exact, by forward-mode differentiation; `chunk` probes share a pass
    central_difference   (L(theta + h v) - L(theta - h v)) / 2h: two passes per probe, of which
                         those of `chunk` probes share a call
    from_gradient        <g, v> from one backward pass, in place of a device's passes

All use the same probes. The reported loss is the one at theta; for central differences, the mean of
L(theta + h v) and L(theta - h v). Before a run, `self_check` compares slopes with backpropagation:
they may differ by 1 % of the gradient's norm, or by 20 % in 16 bits. Central differences need no
gradient. They pass if they can be repeated, in 16 bits with half the step. Only that tests `h`.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from math import sqrt
from typing import Annotated, Any, Literal, Protocol, cast

import numpy as np
from numpy.typing import NDArray
from pydantic import NonNegativeInt, PositiveFloat, PositiveInt

from flame.core.rng import derive
from flame.methods.cost import Cost
from flame.methods.forward_gradient.perturb.random_directions import (
    direction,
    directions,
    inner_products,
)
from flame.policies.plugins import slot
from flame.policies.policy import Policy
from flame.tasks.generators import seeded
from flame.tasks.task import Objective
from flame.vectors import Vector, elementwise, mean, norm

AUTO_REACH = 0.1
"""With `h: auto`, h is this over sqrt(p), so the length of h v doesn't depend on p (E||v||^2 =
p).
"""
SLOPE_DIFFERENCE = "slope_difference"


@dataclass(frozen=True, slots=True)
class Slopes:
    """The slopes along all probes.

    losses: (b,) at theta.
    d: (P,) directional derivatives.
    passes: number of forward passes.
    """

    losses: Vector
    d: NDArray[np.float64]
    passes: int


class EstimatorRule(Protocol):
    """Base class of an estimator."""

    def measure(self, objective: Objective, theta: Vector, probes: NDArray[np.float64]) -> Slopes:
        """Measure the slopes along the probes (P, p)."""
        ...


class ForwardAd(Policy):
    """Exact slopes by forward-mode differentiation.

    chunk: probes per pass (vmap); 1 for a loop. With None, flame computes all in one pass, and a
        modelled device is charged for one at a time. More need more memory, and the last
        digits of the result depend on it.
    """

    type: Literal["forward_ad"] = "forward_ad"
    chunk: PositiveInt | None = None

    def cost(self, samples: int, probes: int) -> Cost:
        return Cost(samples, jvp=probes)

    def measure(self, objective: Objective, theta: Vector, probes: NDArray[np.float64]) -> Slopes:
        size = self.chunk or len(probes)
        parts = [
            objective.jvp(theta, probes[start : start + size])
            for start in range(0, len(probes), size)
        ]
        losses, tangents = parts[0][0], np.concatenate([slopes for _, slopes in parts])
        if (
            not np.any(tangents) and mean(losses) > 1e-6 and np.all(probes)
        ):  # a probe of a part of the parameters may well have slope 0
            raise ArithmeticError(NO_TANGENT.format(size=theta.size))
        return Slopes(losses, np.array([mean(tangent) for tangent in tangents]), passes=len(probes))


class CentralDifference(Policy):
    """Slopes from two losses.

    h: step along v; `auto` is 0.1 / sqrt(p). The error is h^2 L'''(v, v, v) / 6.
    chunk: probes whose passes share one call of the model (vmap), which is for a GPU; 1 for a
        loop. None is a loop too, except for `task: text` on a GPU with `kernels: auto`. More need
        more memory, and the last digits of the result depend on it. A modelled device is always
        charged for single passes. A model that vmap can't batch, such as an LSTM or one with
        an `if` on a tensor, needs the loop.
    """

    type: Literal["central_difference"] = "central_difference"
    h: PositiveFloat | Literal["auto"] = 0.01
    chunk: PositiveInt | None = None

    def cost(self, samples: int, probes: int) -> Cost:
        return Cost(samples, forward=2 * probes)

    def step_for(self, size: int) -> float:
        """Return h for so many parameters."""
        return AUTO_REACH / sqrt(size) if self.h == "auto" else self.h

    def measure(self, objective: Objective, theta: Vector, probes: NDArray[np.float64]) -> Slopes:
        """Exact for quadratics; otherwise the error is h^2 L'''(v, v, v) / 6."""
        h = self.step_for(theta.size)
        sums, d = np.zeros(()), []
        for ahead, behind in self._losses_around(objective, theta, probes, h):
            d.append((mean(ahead) - mean(behind)) / (2 * h))
            sums = sums + ahead.astype(np.float64) + behind
        return Slopes(sums / (2 * len(probes)), np.array(d), passes=2 * len(probes))

    def _chunk_for(self, objective: Objective) -> int:
        """Return how many probes share a call. Only a torch model has calls to save."""
        if not hasattr(objective, "batched_losses_around"):
            return 1
        return self.chunk or int(cast(Any, objective).model.usual_chunk)

    def _losses_around(
        self, objective: Objective, theta: Vector, probes: NDArray[np.float64], h: float
    ) -> Iterator[tuple[Vector, Vector]]:
        """Yield for each probe v the losses at theta + h v and at theta - h v."""
        if (chunk := self._chunk_for(objective)) > 1:
            yield from cast(Any, objective).batched_losses_around(theta, probes, h, chunk)
        elif getattr(objective, "is_on_gpu", False):
            yield from cast(Any, objective).losses_around(theta, probes, h)
        else:
            for v in probes:
                ahead = objective.losses(_moved(theta, v, h))
                yield ahead, objective.losses(_moved(theta, v, -h))


def _moved(theta: Vector, probe: Vector, h: float) -> Vector:
    return elementwise(lambda x, v: (x + h * v).astype(x.dtype), theta, probe)


class FromGradient(Policy):
    """Exact slopes from one backward pass, which serves all probes and all cycles of a bin.

    It stands in for the estimator of a device, and takes far less time to compute.

    charged_as: the device's estimator. Modelled time and counted passes are its own.
    compare_every: about one update in so many also takes that estimator's central difference along
        its first probe, and records the difference over the gradient's norm as the metric
        `slope_difference`; 0 for none.
    """

    type: Literal["from_gradient"] = "from_gradient"
    charged_as: ForwardAd | CentralDifference = CentralDifference()
    compare_every: NonNegativeInt = 100

    def cost(self, samples: int, probes: int) -> Cost:
        return self.charged_as.cost(samples, probes)

    def measure(self, objective: Objective, theta: Vector, probes: NDArray[np.float64]) -> Slopes:
        losses, gradient = objective.gradient(theta)
        cost = self.cost(len(losses), len(probes))
        return Slopes(losses, inner_products(probes, gradient), passes=int(cost.forward + cost.jvp))

    def compare(
        self, objective: Objective, theta: Vector, probe: NDArray[np.float64], seed: int
    ) -> dict[str, float]:
        """Return the metric `slope_difference` along a probe (p,), if the seed selects this update.

        The norm of the gradient is the root mean square of the slopes along random probes.
        """
        if not self.compare_every or isinstance(self.charged_as, ForwardAd):
            return {}
        if derive(seed, "compare") % self.compare_every:
            return {}
        gradient = objective.gradient(theta)[1]
        exact, length = inner_products(probe[None], gradient)[0], norm(gradient)
        if not length:
            return {}
        literal = self.charged_as.measure(objective, theta, probe[None]).d[0]
        return {SLOPE_DIFFERENCE: float(abs(literal - exact) / length)}


Estimator = Annotated[
    ForwardAd | CentralDifference | FromGradient, *slot("estimator", EstimatorRule)
]


NO_TANGENT = (
    "a forward-mode tangent is missing: the slope is exactly zero for every sample along a probe of"
    " all {size} trainable parameters\nhint: something between the parameters and the loss drops"
    " tangents (`.detach()`, inference mode, a quantised linear, a kernel without a forward-mode"
    " formula); use attn_implementation `eager` and an unquantised model, or `estimator:"
    " central_difference`"
)
DISAGREES = (
    "the slope along a test probe is {a:.6g} by {first}, but {b:.6g} by {second}"
    " (tolerance {room:.3g})\nhint: a part of the model drops tangents or gradients (`.detach()`,"
    " inference mode, a quantised linear), or isn't a smooth function of its parameters; repair"
    " the model, or use `estimator: central_difference` (which needs no derivatives)"
)
TOO_COARSE = (
    "the slope along a test probe is {a:.6g} by the estimator, but {b:.6g} by backpropagation\n"
    "hint: the model computes in 16 bits, which blurs small differences; use `estimator:"
    " forward_ad`, another `h`, or float32"
)
NOT_REPEATED = (
    "the slope along a test probe is {a:.6g} by a central difference, and then {b:.6g}\nhint: the"
    " model must give the same finite loss twice; let it draw no random numbers in evaluation mode"
)
BLURRED = (
    "the slope along a test probe is {a:.6g} by a central difference, and {b:.6g} with half its"
    " step\nhint: the model computes in 16 bits, which blurs small differences; use `estimator:"
    " forward_ad`, another `h`, or float32"
)
HALF_PROBES = 3
"""Probes of the check in 16 bits, where a single pair of slopes may agree by chance."""

EXACT, ROUGH = 0.01, 0.2
"""Tolerated difference to backpropagation, relative to ||g||: for exact slopes, and for central
differences, which may step over kinks (ReLU).
"""


class _SameDraws:
    """Gives all passes the same random numbers, so that a model that draws some can be checked."""

    def __init__(self, objective: Objective) -> None:
        self._objective = objective
        self.jvp, self.hits = objective.jvp, objective.hits

    def losses(self, theta: Vector) -> Vector:
        with seeded(0):
            return self._objective.losses(theta)

    def gradient(self, theta: Vector, *, recompute: bool = False) -> tuple[Vector, Vector]:
        with seeded(0):
            return self._objective.gradient(theta, recompute=recompute)


def self_check(objective: Objective, theta: Vector, estimator: EstimatorRule) -> float:
    """Try the estimator, and return a slope.

    Raises ArithmeticError, with cause and remedy, or ConfigError if the model can't be batched.
    """
    if not isinstance(estimator, CentralDifference):
        return _compare_with_gradient(objective, theta, estimator)
    if estimator._chunk_for(objective) > 1:
        cast(Any, objective).check_batching(theta)
    is_half = getattr(objective, "is_half", False)
    again = CentralDifference(h=estimator.step_for(theta.size) / 2) if is_half else estimator
    count = HALF_PROBES if is_half else 1
    probes = directions(derive(0, "self-check", "probe"), count, theta.size, "gaussian16")
    first, second = (each.measure(objective, theta, probes).d for each in (estimator, again))
    gap = norm(first - second)
    is_repeated = gap < ROUGH * norm(first) if is_half else gap == 0
    if is_repeated:
        return float(first[0])
    # The noise may still be small beside the gradient, if the model has one.
    with suppress(ArithmeticError, RuntimeError):
        return _compare_with_gradient(objective, theta, estimator)
    worst = np.argmax(abs(first - second))
    raise ArithmeticError(
        (BLURRED if is_half else NOT_REPEATED).format(a=first[worst], b=second[worst])
    )


def _compare_with_gradient(objective: Objective, theta: Vector, estimator: EstimatorRule) -> float:
    """Compare the estimator with backpropagation along one probe, and return the slope.

    The check is done a little off theta: with a head of zeros, the slopes of all layers below are
    0. The central difference serves as a reference, since it notices a `.detach()` that both other
    methods respect. In 16 bits its small step is lost in rounding, so there only the estimator
    itself is checked.

    Raises ArithmeticError, with cause and remedy, if a tangent is missing or slopes differ too
    much.
    """
    if isinstance(estimator, FromGradient) and not getattr(objective, "is_half", False):
        objective = _SameDraws(objective)
    away = direction(derive(0, "self-check", "away"), 0, theta.size, "sphere") * (
        0.5 / sqrt(theta.size)
    )
    probe = direction(derive(0, "self-check", "probe"), 0, theta.size, "sphere")[None]
    there = (theta + away).astype(theta.dtype)
    gradient = objective.gradient(there)[1].astype(np.float64)
    back = float(np.add.reduce(gradient * probe[0]))
    if getattr(objective, "is_half", False):
        d = estimator.measure(objective, there, probe).d[0]
        if not abs(d - back) <= ROUGH * max(norm(gradient), abs(back)):
            raise ArithmeticError(TOO_COARSE.format(a=d, b=back))
        return back
    checked: list[tuple[str, EstimatorRule, float]] = [
        ("central difference", CentralDifference(h="auto"), ROUGH)
    ]
    if not isinstance(estimator, CentralDifference | FromGradient):
        checked.append(("forward mode", estimator, EXACT))
    for name, each, tolerance in checked:
        d, room = each.measure(objective, there, probe).d[0], tolerance * norm(gradient)
        if not abs(d - back) <= room:
            raise ArithmeticError(
                DISAGREES.format(first=name, second="backpropagation", a=d, b=back, room=room)
            )
    return back
