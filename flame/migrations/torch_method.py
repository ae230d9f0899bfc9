"""What the own loops in the code of stored runs derive from, and what they return.

A run of a `TorchMethod` has the messages and the server of FedAvg, so an `Algorithm` couldn't
continue it.
"""

from dataclasses import replace
from typing import TYPE_CHECKING, ClassVar

from flame.methods.cost import Cost
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Given
from flame.tasks.task import OpenTask
from flame.vectors import Vector

if TYPE_CHECKING:
    from flame.methods.algorithm.client import Client


def Trained(delta: Vector, losses: Vector, steps: int, x: Vector) -> Answer:  # noqa: N802
    """The class that `LocalSgd.descend` returned before an `Answer` had the trained weights."""
    return Answer({"delta": delta}, losses, steps=steps, weights=x)


class TorchMethod(LocalSgd):
    """FedAvg with a `fit`, after which the model's weights and buffers are sent."""

    remembers: ClassVar[bool] = True
    forward_passes: ClassVar[float] = 1
    _calls_fit: ClassVar[bool] = True

    def fit(self, client: "Client") -> None:
        client._descend()

    def unit_cost(self, samples: int) -> Cost | None:
        cost = super().unit_cost(samples)
        return cost and replace(cost, forward=self.forward_passes)

    def work(self, task: OpenTask, given: Given) -> Answer:
        from flame.methods.algorithm.client import Client

        # What its server sends along is no message of weights, and so mustn't be loaded.
        with Client(self, task, replace(given, server={})) as client:
            # Each call of `batches` had the same order.
            vars(client).update(given=given, batches=lambda: client._batches_of(given))
            with client._counting_passes():
                self.fit(client)
            losses, steps, memory, metrics = client._results()
            delta = client._task.parameters.subtracted_from(given.theta)
        trained = Answer({"delta": delta}, losses, steps=steps)
        answer = self.answer(task, given, trained, memory)
        passes = client._count_passes(self.forward_passes + 1, steps)
        return replace(answer, metrics=metrics, passes=passes, effort=client.effort())
