"""FedSGD: one gradient over all samples of a client per round (McMahan et al., AISTATS 2017)."""

from collections.abc import Mapping
from typing import Any, ClassVar, Literal

from flame.methods.cost import Cost
from flame.methods.method import Answer, Given, Method, Upload
from flame.methods.steps.single_sample_check import check_single_samples
from flame.policies.server_opt import Sgd
from flame.tasks.task import OpenTask


class FedSgd(Method):
    """Sends the gradient of the client's mean loss, weighted by its number of samples.

    The server's `lr` is the learning rate.
    """

    defaults: ClassVar[Mapping[str, Any]] = {**Method.defaults, "server_opt": Sgd(lr=0.1)}
    trains: ClassVar[bool] = True
    type: Literal["fedsgd"] = "fedsgd"

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Compute the gradient at theta."""
        rows = task.rows(given.client)
        losses, gradient = task.objective(rows, training=True).gradient(given.theta)
        return Answer({"delta": gradient}, losses, passes=2)

    def check(self, task: OpenTask, client: str) -> None:
        check_single_samples(task, client)

    def unit_cost(self, samples: int) -> Cost | None:
        return Cost(samples, forward=1, backward=1)

    def share(self, upload: Upload) -> float:
        return float(upload.samples)
