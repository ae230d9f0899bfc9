"""SCAFFOLD: local SGD with control variates against client drift (Karimireddy et al., ICML 2020,
equations 4 and 5).

    x    <- x - lr (g - c_i + c)
    c_i' =  c_i - c + (theta - x) / (a lr)        a: K, or more with momentum (`Optimizer.reach`)
         or the gradient of all samples at theta
    c    <- c + (1/N) sum (c_i' - c_i)

The client keeps c_i and the server keeps c. Both start at 0. An update that isn't accepted changes
neither, so c is always the mean of all N c_i.
"""

from collections.abc import Sequence
from math import ceil
from typing import ClassVar, Literal

import numpy as np

from flame.methods.cost import DeviceLoop
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Bag, Given, Server, Spec, Upload
from flame.methods.steps.loop_interface import per_tensor
from flame.tasks.task import OpenTask
from flame.vectors import Layout, Vector, elementwise, ordered_sum


class Scaffold(LocalSgd):
    """Sends theta - x, and `change`, the change of its control variate c_i.

    control: the new c_i comes from the `steps` taken (the paper's option II), or is the `gradient`
        at theta (option I), which costs another pass over all samples.
    """

    remembers: ClassVar[bool] = True
    needs_mean: ClassVar[bool] = True
    type: Literal["scaffold"] = "scaffold"  # type: ignore[assignment]
    shares: Literal["samples", "uniform"] = "uniform"
    control: Literal["steps", "gradient"] = "steps"

    def units(self, samples: int, unit_s: float) -> float:
        more = ceil(samples / self.batch_size) if self.control == "gradient" else 0
        return super().units(samples, unit_s) + more

    def device_loop(self, layout: Layout) -> DeviceLoop:
        needs_pass = self.control == "gradient"
        return DeviceLoop(held_vectors=3, over_data="gradient" if needs_pass else None)

    def upload(self, layout: Layout) -> dict[str, Spec]:
        """Send `change` in full precision: after rounding, c would no longer be the mean of the
        c_i.
        """
        return super().upload(layout) | {"change": Spec(layout.dtype, (layout.size,), exact=True)}

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train, and update c_i."""
        trained = self.train(task, given)
        zero = np.broadcast_to(given.theta.dtype.type(0), given.theta.shape)
        own, all_ = given.memory.get("c", zero), given.server.get("c", zero)
        if self.control == "gradient":
            new = task.objective(task.rows(given.client)).gradient(given.theta)[1]
        else:
            reach, delta = self.optimizer.reach(trained.steps, self.lr), trained.sent["delta"]
            new = elementwise(
                lambda delta, c_i, c: c_i - c + delta / (reach * self.lr), delta, own, all_
            )
        change = new if own is zero else new - own
        return self.answer(task, given, trained, {"c": new}, change=change)

    @per_tensor
    def correct_gradient(self, gradient: Vector, x: Vector, given: Given) -> Vector:
        """Return g - c_i + c."""
        without_own = gradient - given.memory["c"] if "c" in given.memory else gradient
        return without_own + given.server.get("c", 0.0)

    def check(self, task: OpenTask, client: str) -> None:
        """Raise ConfigError for an optimizer whose steps aren't sums of gradients."""
        super().check(task, client)
        if self.control == "steps":
            self.optimizer.reach(1, self.lr)

    def merge(self, uploads: Sequence[Upload], memory: Bag, server: Server) -> tuple[Vector, Bag]:
        """Return the mean and the new c."""
        change = ordered_sum([each.sent["change"] for each in uploads]) / server.clients
        return super().merge(uploads, memory, server)[0], {
            "c": (memory.get("c", 0.0) + change).astype(uploads[0].delta.dtype)
        }
