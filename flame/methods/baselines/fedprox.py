"""FedProx: local SGD with a proximal term (Li et al., MLSys 2020, algorithm 2)."""

from typing import Literal

from pydantic import NonNegativeFloat

from flame.methods.cost import DeviceLoop
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Given
from flame.methods.steps.loop_interface import per_tensor
from flame.vectors import Layout, Vector


class FedProx(LocalSgd):
    """x <- x - lr (g + mu (x - theta)). With mu 0 this is local SGD.

    mu: strength of the pull towards theta.
    """

    type: Literal["fedprox"] = "fedprox"  # type: ignore[assignment]
    mu: NonNegativeFloat = 0.01

    def device_loop(self, layout: Layout) -> DeviceLoop:
        return DeviceLoop(held_vectors=int(self.mu > 0))

    @per_tensor
    def correct_gradient(self, gradient: Vector, x: Vector, given: Given) -> Vector:
        """Return the gradient of the loss plus mu/2 ||x - theta||^2."""
        return gradient + self.mu * (x - given.theta)
