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
from flame.methods.forward_gradient.perturb.noise import direction
from flame.tasks.task import OpenTask
from flame.vectors import norm, vector

PROBES, LONGER = 3, 1.01
TOLERATED = 0.05
"""The share of a typical slope from which the noise is named."""


def rounding_warnings(method: ForwardGradient, task: OpenTask, client: str) -> Iterator[str]:
    """Yield a warning if the kernels have too few digits for the method's step."""
    if not isinstance(estimator := method.estimator, CentralDifference):
        return
    objective, theta = task.objective(method.bin(task, client, 0)), vector(task.facts.init["theta"])
    seed = derive(0, "self-check", "rounding")
    probes = np.stack([direction(seed, number, theta.size, "sphere") for number in range(PROBES)])
    slopes = estimator.measure(objective, theta, probes).d
    again = estimator.measure(objective, theta, LONGER * probes).d / LONGER
    noise, size = norm(again - slopes) / sqrt(2), max(norm(slopes), norm(again))
    if noise > TOLERATED * size:
        yield (
            f"with `kernels: int16`, about {noise / size:.0%} of a central difference is rounding;"
            " use a larger `h`, `estimator: from_gradient` or `forward_ad`, or `kernels: float32`"
        )
