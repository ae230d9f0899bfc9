"""A method whose local loop is written in plain torch.

It calls `torch.optim` itself, so its plain SGD can differ from `fedavg` in the last bit.
"""

from dataclasses import replace
from typing import TYPE_CHECKING, ClassVar

from flame.methods.cost import Cost
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Given
from flame.methods.steps.step_loop import Trained
from flame.tasks.task import OpenTask

if TYPE_CHECKING:
    from flame.methods.torch_client import Client


class TorchMethod(LocalSgd):
    """FedAvg with a local loop of your own. Override `fit`.

    It has the settings of `LocalSgd`. The weights and buffers that the model has after `fit` are
    sent to the server. It calls `torch.optim` itself, so its last bit can differ from `fedavg`.

    forward_passes: in each step of `fit`, for `delays.per_pass`.
    """

    remembers: ClassVar[bool] = True
    forward_passes: ClassVar[float] = 1

    def fit(self, client: "Client") -> None:
        """Train `client.model`. This is the loop of FedAvg."""
        for x, y in client.batches():
            client.step(client.loss(client.outputs(x, y), y))

    def unit_cost(self, samples: int) -> Cost | None:
        cost = super().unit_cost(samples)
        return cost and replace(cost, forward=self.forward_passes)

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Call `fit` with the model as it was sent, and send the difference."""
        from flame.methods.torch_client import Client

        with Client(self, task, given) as client:
            with client._counting_passes():
                self.fit(client)
            x, losses, steps, memory, metrics = client.results()
        trained = Trained(given.theta - x, losses, steps, x)
        answer = self.answer(task, given, trained, memory)
        passes = client._count_passes(self.forward_passes + 1, steps)
        return replace(answer, metrics=metrics, passes=passes, effort=client.effort())
