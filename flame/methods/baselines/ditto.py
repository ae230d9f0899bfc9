"""Ditto: FedAvg, with a personal model for each client besides (Li et al., ICML 2021, algorithm
1).

    v <- v - lr (g(v) + mu (v - theta))        mu is the paper's lambda

The client keeps v, which starts at the first model of the run, and never sends it.
"""

from dataclasses import replace
from typing import ClassVar, Literal

from pydantic import NonNegativeFloat

from flame.methods.baselines.fedprox import FedProx
from flame.methods.cost import DeviceLoop
from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Bag, Given
from flame.tasks.task import OpenTask
from flame.vectors import Layout


class Ditto(LocalSgd):
    """FedAvg with a personal model v that is pulled towards theta.

    mu: strength of the pull; with 0, v is trained on local data alone.

    Both models take K steps on the same batches.
    """

    remembers: ClassVar[bool] = True
    type: Literal["ditto"] = "ditto"  # type: ignore[assignment]
    mu: NonNegativeFloat = 1.0

    @property
    def steps_per_step(self) -> int:
        return 2

    def device_loop(self, layout: Layout) -> DeviceLoop:
        return DeviceLoop(held_vectors=2, trained=(None, None))

    def personal_model(self, layout: Layout, given: Bag, memory: Bag) -> Bag:
        """Return v, with its own buffers."""
        return {**memory, "theta": memory["v"]}

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train theta as FedAvg does, then v. Only the buffers of theta are sent."""
        shared, moved = self.train(task, given), task.buffers()
        if moved is not None:
            task.set_buffers(given.memory.get("buffers", given.first["buffers"]))
        pulled = FedProx(
            mu=self.mu, lr=self.lr, optimizer=self.optimizer, max_grad_norm=self.max_grad_norm
        )
        v = given.memory.get("v", given.first["theta"])
        own, _ = pulled.optimize(self.batches(task, given), task.facts.layout, given, v)
        memory, buffers = {"v": own.weights}, task.buffers()
        if moved is not None and buffers is not None:
            memory["buffers"] = buffers
            task.set_buffers(moved)
        trained = replace(shared, steps=shared.steps + own.steps)
        return self.answer(task, given, trained, memory)
