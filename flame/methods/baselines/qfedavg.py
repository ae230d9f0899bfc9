"""q-FedAvg: clients with a larger loss get more weight (Li et al., ICLR 2020, algorithm 2).

    G = sum F_i^q w_i / sum (q F_i^(q-1) |w_i|^2 + F_i^q / lr)        w_i = (theta - x_i) / lr

F_i is the client's mean loss at theta. Sizes count only in the selection: by default clients are
drawn in proportion to their samples, so with q = 0 this has FedAvg's objective.
"""

from collections.abc import Mapping, Sequence
from typing import Any, ClassVar, Literal

from pydantic import NonNegativeFloat

from flame.methods.cost import Cost, DeviceLoop
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import NUMBER, Answer, Bag, Given, Server, Spec, Upload
from flame.policies.select import Random
from flame.tasks.task import OpenTask
from flame.vectors import Layout, Vector, mean, norm

SMALLEST = 1e-10
"""Used for a loss of 0, which has no negative power."""


class QFedAvg(LocalSgd):
    """FedAvg that favours clients with a large loss.

    q: 0 for the plain mean; the larger, the more even is the loss over the clients.
    """

    defaults: ClassVar[Mapping[str, Any]] = {**LocalSgd.defaults, "select": Random(by="samples")}
    needs_mean: ClassVar[bool] = True
    type: Literal["qfedavg"] = "qfedavg"  # type: ignore[assignment]
    q: NonNegativeFloat = 1.0
    shares: Literal["uniform"] = "uniform"

    def upload(self, layout: Layout) -> dict[str, Spec]:
        return super().upload(layout) | {"loss": NUMBER}

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train, and send the loss at theta along."""
        loss = mean(task.objective(task.rows(given.client)).losses(given.theta))
        return self.answer(task, given, self.train(task, given), loss=loss)

    def extra_cost(self, samples: int) -> Cost:
        return Cost(samples, forward=1)

    def device_loop(self, layout: Layout) -> DeviceLoop:
        return DeviceLoop(over_data="forward")

    def merge(self, uploads: Sequence[Upload], memory: Bag, server: Server) -> tuple[Vector, Bag]:
        """Return G. The sum over the terms is n times the mean that `aggregate` returns."""
        terms, total = [], 0.0
        lr = self.at_version(server.progress.model_version).lr
        for each in uploads:
            loss = max(float(each.sent["loss"][0]), SMALLEST)
            terms.append(loss**self.q / lr * each.delta)
            squared = (norm(each.delta) / lr) ** 2
            total += self.q * loss ** (self.q - 1) * squared + loss**self.q / lr
        sum_of_terms = server.aggregate(terms, [each.rate for each in uploads], [1.0] * len(terms))
        return len(terms) / total * sum_of_terms, memory
