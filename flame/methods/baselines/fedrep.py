"""FedRep: a shared representation with a personal head (Collins et al., ICML 2021, algorithm 1).

The head is trained first, with the rest frozen; then the rest, with the head frozen.
"""

import fnmatch
from collections.abc import Collection
from dataclasses import replace
from typing import Annotated, Any, ClassVar, Literal

import numpy as np
from pydantic import BeforeValidator, PositiveFloat, PositiveInt

from flame.errors import ConfigError
from flame.methods.baselines.personal import Personal
from flame.methods.cost import DeviceLoop
from flame.methods.method import Answer, Given
from flame.policies.policy import Listed
from flame.tasks.task import OpenTask
from flame.vectors import Layout


def _patterns(value: Any) -> Any:
    """One may be written without a list."""
    return [value] if isinstance(value, str) else value


Patterns = Annotated[
    Listed[str], BeforeValidator(_patterns, json_schema_input_type=str | list[str])
]


class FedRep(Personal):
    """Trains a shared representation and a personal head.

    head: names of the head's tensors, or patterns such as `fc.*`; empty for the last layer
        with a matrix that the model applies, and whatever it applies after that.
    head_epochs: epochs of the head for each epoch of the rest.
    head_lr: learning rate of the head; None for `lr`.
    """

    scheduled: ClassVar[tuple[str, ...]] = ("lr", "head_lr")
    type: Literal["fedrep"] = "fedrep"  # type: ignore[assignment]
    shares: Literal["samples", "uniform"] = "uniform"
    head: Patterns = ()
    head_epochs: PositiveInt = 10
    head_lr: PositiveFloat | None = None

    @property
    def steps_per_step(self) -> int:
        return self.head_epochs + 1

    def mean_batches(self, samples: int, steps: int) -> float:
        of_head = self._mean_batches_in_a_row(samples, self.head_epochs * steps)
        return of_head + self._mean_batches_in_a_row(samples, steps)

    def personal(self, layout: Layout) -> Collection[str]:
        """Return the tensors of the head."""
        if self.head:
            return [name for of in self.head for name in fnmatch.filter(layout.names, of)]
        return layout.last_layer

    def device_loop(self, layout: Layout) -> DeviceLoop:
        head = self.personal(layout)
        rest = [name for name in layout.names if name not in head]
        return DeviceLoop(trained=(*[head] * self.head_epochs, rest))

    def train(self, task: OpenTask, given: Given) -> Answer:
        """Train the head, then the rest."""
        layout = task.facts.layout
        own, fast = self.personal(layout), self.model_copy(update={"lr": self.head_lr or self.lr})
        batches = self.batches(task, given, self.head_epochs)
        head, _ = fast.optimize(batches, layout, given, given.theta, moving=own)
        shared = [name for name in layout.names if name not in own]
        rest, _ = self.optimize(
            self.batches(task, given), layout, given, head.weights, moving=shared
        )
        losses = np.concatenate([head.losses, rest.losses])
        return replace(rest, losses=losses, steps=head.steps + rest.steps)

    def check(self, task: OpenTask, client: str) -> None:
        """Raise ConfigError if the head is empty or the whole model."""
        super().check(task, client)
        names = task.facts.layout.names
        what = next(
            (f"matches no tensor with `{of}`" for of in self.head if not fnmatch.filter(names, of)),
            None,
        )
        if what or not self.shared(task.facts.layout).any():
            raise ConfigError(
                f"`method.head` {what or 'is the whole model, so nothing is shared'}",
                f"choose from {', '.join(names)}, such as `head: {names[-1]}`",
            )
