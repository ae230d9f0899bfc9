"""One random direction (Baydin et al. 2022), or the mean of several.

    ghat = (1/P) sum d_i v_i,   E ||ghat - g||^2 = (p + 1) ||g||^2 / P   (gaussian)

P probes reduce the variance by P, and take P times as many passes. With `rademacher` (signs) or
`sphere` (norm sqrt(p)), p - 1 takes the place of p + 1.
"""

from typing import Literal

from pydantic import PositiveInt

from flame.methods.forward_gradient.perturb.random_directions import Distribution, directions
from flame.methods.forward_gradient.perturb.rule import PerturbRule, Wide
from flame.vectors import Layout, Vector


class Single(PerturbRule):
    """A single probe; the upload is d v.

    distribution: the distribution of a perturbation's entries.
    """

    type: Literal["single"] = "single"
    distribution: Distribution = "gaussian"

    @property
    def measured_probes(self) -> int | None:
        return 1

    def draw(self, seed: int, layout: Layout, towards: Vector | None) -> Wide:
        return directions(seed, 1, layout.size, self.distribution)

    def upload_shape(self, layout: Layout) -> tuple[int, int]:
        return 1, 0


class MeanOf(PerturbRule):
    """The mean of d v over several probes.

    probes: the number of perturbations, P.
    distribution: the distribution of a perturbation's entries.
    """

    type: Literal["mean_of"] = "mean_of"
    probes: PositiveInt = 10
    distribution: Distribution = "gaussian"

    @property
    def effective_probes(self) -> float:
        return float(self.probes)

    @property
    def measured_probes(self) -> int | None:
        return self.probes

    def draw(self, seed: int, layout: Layout, towards: Vector | None) -> Wide:
        return directions(seed, self.probes, layout.size, self.distribution)

    def upload_shape(self, layout: Layout) -> tuple[int, int]:
        return self.probes, 0
