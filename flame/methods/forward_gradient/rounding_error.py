"""Measures how much of a central difference is rounding.

A step that is 1 % longer gives nearly the same slope, but rounds anew. So the difference between
the two is the noise of rounding, and needs no second model in float32.
"""

from collections.abc import Iterator
from math import sqrt

import numpy as np

from flame.core.rng import derive
from flame.methods.forward_gradient import ForwardGradient
from flame.methods.forward_gradient.estimators import CentralDifference
from flame.methods.forward_gradient.perturb.random_directions import direction
from flame.methods.method import Method
from flame.system.warning import Doubt, ScoreCaveat
from flame.tasks.task import OpenTask
from flame.vectors import norm, vector

PROBES, LONGER = 3, 1.01
TOLERATED = 0.05
"""The share of a typical slope from which the noise is named."""


def has_few_digits(task: OpenTask) -> bool:
    """Whether its steps use kernels of 16 bits. Cached layers round all passes alike."""
    kernels = getattr(getattr(task, "model", None), "kernels", None)
    return bool(getattr(kernels, "is_half", False))


def unmeasured_rounding(task: OpenTask) -> ScoreCaveat:
    """Return the warning for a method without gradients, whose step flame doesn't know."""
    return ScoreCaveat(
        f"with the kernels `{task.facts.kernels}`, much of a difference of two losses may be"
        " rounding, which handicaps a method that learns from these; use `kernels: float32`"
    )


def rounding_warnings(method: Method, task: OpenTask, client: str) -> Iterator[str | Doubt]:
    """Yield a warning if the kernels may have too few digits for the method's step."""
    if not has_few_digits(task):
        return
    if not isinstance(method, ForwardGradient):
        cost = method.unit_cost(task.facts.samples[client])
        if cost is not None and not cost.backward:
            yield unmeasured_rounding(task)
        return
    if not isinstance(estimator := method.estimator, CentralDifference):
        return
    objective, theta = task.objective(method.bin(task, client, 0)), vector(task.facts.init["theta"])
    seed = derive(0, "self-check", "rounding")
    probes = np.stack([direction(seed, number, theta.size, "sphere") for number in range(PROBES)])
    slopes = estimator.measure(objective, theta, probes).d
    again = estimator.measure(objective, theta, LONGER * probes).d / LONGER
    noise, size = norm(again - slopes) / sqrt(2), max(norm(slopes), norm(again))
    if noise > TOLERATED * size:
        yield ScoreCaveat(
            f"with the kernels `{task.facts.kernels}`, about {noise / size:.0%} of a central"
            " difference is rounding; use a larger `h`, `estimator: from_gradient` or"
            " `forward_ad`, or `kernels: float32`"
        )
