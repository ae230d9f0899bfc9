"""The gradient of one bin by backpropagation, as a reference for forward gradients."""

from collections.abc import Mapping
from typing import Any, ClassVar, Literal

from flame.methods.bins import OnBins
from flame.methods.cost import Cost
from flame.methods.method import Answer, Given
from flame.policies.commit import AggGoal
from flame.policies.server_opt import Sgd
from flame.tasks.task import OpenTask
from flame.vectors import vector


class Backprop(OnBins):
    """Sends the gradient of the bin.

    checkpointed: recompute activations in the backward pass, which saves memory. It acts only on
        `task: text` and `task: generative`.
    """

    defaults: ClassVar[Mapping[str, Any]] = {"commit": (AggGoal(),), "server_opt": Sgd(lr=0.1)}
    type: Literal["backprop"] = "backprop"
    checkpointed: bool = False

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Do one forward and one backward pass."""
        losses, gradient = self.objective(task, given).gradient(
            given.theta, recompute=self.checkpointed
        )
        return Answer({"delta": gradient}, losses, passes=2)

    def unit_cost(self, samples: int) -> Cost | None:
        return Cost(self.batch_size, forward=2 if self.checkpointed else 1, backward=1)

    def check(self, task: OpenTask, client: str) -> None:
        """Raise ConfigError if `checkpointed` is set and the model can't recompute its
        activations.
        """
        if self.checkpointed:
            task.objective(self.bin(task, client, 0)).gradient(
                vector(task.facts.init["theta"]), recompute=True
            )
