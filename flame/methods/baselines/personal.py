"""Base class of methods with personal tensors, which each client keeps while the others are
averaged.

The server never changes its own copy of a personal tensor. So a client that takes part for the
first time starts from the first model of the run.
"""

from abc import abstractmethod
from collections.abc import Collection
from dataclasses import replace
from math import prod
from typing import ClassVar

import numpy as np
from numpy.typing import NDArray

from flame.methods.local_sgd import LocalSgd
from flame.methods.method import Answer, Bag, Given, Spec
from flame.tasks.task import OpenTask
from flame.vectors import Layout, Vector


class Personal(LocalSgd):
    """Local training that sends only the shared tensors."""

    remembers: ClassVar[bool] = True

    @abstractmethod
    def personal(self, layout: Layout) -> Collection[str]:
        """Return the names of the tensors that each client keeps."""

    def shared(self, layout: Layout) -> NDArray[np.bool_]:
        """Return a mask (p,) of the shared coordinates."""
        own = self.personal(layout)
        sizes = [prod(shape) for shape in layout.shapes]
        return np.repeat([name not in own for name in layout.names], sizes)

    def upload(self, layout: Layout) -> dict[str, Spec]:
        return {"delta": Spec(layout.dtype, (int(self.shared(layout).sum()),))}

    def delta(self, sent: Bag, seed: int, layout: Layout, theta: Vector) -> Vector:
        """Return the upload with zeros for the personal tensors."""
        whole = np.zeros(layout.size, layout.dtype)
        whole[self.shared(layout)] = sent["delta"]
        return whole

    def personal_model(self, layout: Layout, given: Bag, memory: Bag) -> Bag:
        """Return the given shared tensors, and the client's own ones."""
        theta = given["theta"].copy()
        theta[~self.shared(layout)] = memory["personal"]
        return {**given, "theta": theta}

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train, starting from the shared tensors as sent and from the client's own ones."""
        shared, theta = self.shared(task.facts.layout), given.theta.copy()
        if "personal" in given.memory:
            theta[~shared] = given.memory["personal"]
        trained = self.train(task, replace(given, theta=theta))
        sent = replace(trained, sent={"delta": trained.sent["delta"][shared]})
        return self.answer(task, given, sent, {"personal": trained.weights[~shared]})
