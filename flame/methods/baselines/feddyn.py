"""FedDyn: a linear term in the loss of each client makes all their minima coincide (Acar et al.,
ICLR 2021, algorithm 1).

    x     <- x - lr (g - g_i + alpha (x - theta))
    g_i   <- g_i + alpha (theta - x)
    h     <- h + (alpha / N) sum (theta - x_i)
    theta <- theta - mean (theta - x_i) - h / alpha

The client keeps g_i and the server keeps h. Both start at 0, and h is always the mean of all N
g_i.
"""

from collections.abc import Sequence
from typing import ClassVar, Literal

from pydantic import PositiveFloat

from flame.core.progress import Progress
from flame.methods.cost import DeviceLoop
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Bag, Given, Server, Spec, Upload
from flame.methods.steps.loop_interface import per_tensor
from flame.tasks.task import OpenTask
from flame.vectors import Layout, Vector, ordered_sum


class FedDyn(LocalSgd):
    """Local SGD with dynamic regularisation.

    alpha: strength of the regularisation. It is the same for all clients; the authors' code
        divides it by each one's size relative to the mean.
    """

    remembers: ClassVar[bool] = True
    needs_mean: ClassVar[bool] = True
    type: Literal["feddyn"] = "feddyn"  # type: ignore[assignment]
    alpha: PositiveFloat = 0.01
    shares: Literal["samples", "uniform"] = "uniform"

    def device_loop(self, layout: Layout) -> DeviceLoop:
        return DeviceLoop(held_vectors=2)

    def upload(self, layout: Layout) -> dict[str, Spec]:
        """Send the difference in full precision: after rounding, h would no longer be the mean of
        the g_i.
        """
        return {"delta": Spec(layout.dtype, (layout.size,), exact=True)}

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train, and update g_i."""
        trained = self.train(task, given)
        g = given.memory.get("g", 0.0) + self.alpha * trained.sent["delta"]
        return self.answer(task, given, trained, {"g": g})

    @per_tensor
    def correct_gradient(self, gradient: Vector, x: Vector, given: Given) -> Vector:
        """Return the gradient of the regularised loss."""
        return gradient - given.memory.get("g", 0.0) + self.alpha * (x - given.theta)

    def merge(self, uploads: Sequence[Upload], memory: Bag, server: Server) -> tuple[Vector, Bag]:
        """Return the mean plus h / alpha, and the new h in float64."""
        moved = ordered_sum([each.delta for each in uploads])
        h = memory.get("h", 0.0) + self.alpha / server.clients * moved
        mean = super().merge(uploads, memory, server)[0]
        return mean + (h / self.alpha).astype(mean.dtype), {"h": h}

    def beside(self, memory: Bag, at: Progress) -> Bag:
        """Send nothing: clients don't need h."""
        return {}
