"""FedBN: FedAvg with personal normalisation layers (Li et al., ICLR 2021)."""

from collections.abc import Collection
from dataclasses import replace
from typing import ClassVar, Literal

from flame.methods.baselines.personal import Personal
from flame.methods.method import Answer, Bag, Given
from flame.tasks.task import OpenTask
from flame.vectors import Layout


class FedBn(Personal):
    """FedAvg in which each client keeps its normalisation layers.

    It also keeps all floating-point buffers of the model, such as running statistics. For a model
    without such layers this is FedAvg. As in the authors' code, all clients weigh the same.
    """

    trains: ClassVar[bool] = False
    type: Literal["fedbn"] = "fedbn"  # type: ignore[assignment]
    shares: Literal["samples", "uniform"] = "uniform"

    def personal(self, layout: Layout) -> Collection[str]:
        """Return the parameters of layers whose class name contains `Norm`."""
        return layout.norms

    def personal_model(self, layout: Layout, given: Bag, memory: Bag) -> Bag:
        """Return the model with the client's own statistics."""
        return {**super().personal_model(layout, given, memory), **memory}

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train with the client's own statistics."""
        if "buffers" in given.memory:
            task.set_buffers(given.memory["buffers"])
        answer, buffers = super().work(task, given), task.buffers()
        kept = {} if buffers is None else {"buffers": buffers}
        return replace(answer, memory={**answer.memory, **kept})
