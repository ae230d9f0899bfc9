"""DiLoCo: many local steps of AdamW, and Nesterov momentum at the server (Douillard et al. 2023,
algorithm 1).
"""

from collections.abc import Mapping
from typing import Any, ClassVar, Literal, Self

import numpy as np
from pydantic import PositiveFloat, PositiveInt, model_validator

from flame.methods.local_sgd import LIMITS, LocalSgd
from flame.methods.method import Answer, Given
from flame.methods.steps.optimizer import Optimizer
from flame.policies.server_opt import Nesterov
from flame.tasks.task import OpenTask

STEPS = 500


class DiLoCo(LocalSgd):
    """Local AdamW with the paper's defaults. Each client keeps the state of its optimizer.

    The optimizer continues from the state after the last accepted answer. The default of
    `steps` applies only if you give neither `epochs` nor `seconds`.
    """

    defaults: ClassVar[Mapping[str, Any]] = {**LocalSgd.defaults, "server_opt": Nesterov()}
    remembers: ClassVar[bool] = True
    type: Literal["diloco"] = "diloco"  # type: ignore[assignment]
    lr: PositiveFloat = 4e-4
    optimizer: Optimizer = Optimizer(type="AdamW", weight_decay=0.1)
    steps: PositiveInt | None = STEPS
    shares: Literal["samples", "uniform"] = "uniform"

    @model_validator(mode="after")
    def _lift_default_steps(self) -> Self:
        given = {name for name in LIMITS if getattr(self, name)} & self.model_fields_set
        # A subclass with a default of its own may read it.
        if given and "steps" not in self.model_fields_set and self.steps == STEPS:
            object.__setattr__(self, "steps", None)
        return self

    def work(self, task: OpenTask, given: Given) -> Answer:
        """Train, and keep the optimizer's state."""
        state = dict(given.memory)
        before = state.pop("steps", np.zeros(1, np.int64))
        batches, layout = self.batches(task, given), task.facts.layout
        trained, state_after = self.optimize(batches, layout, given, given.theta, state)
        # plain SGD has no state, but an empty memory would count as lost
        memory = {"steps": before + trained.steps, **state_after()}
        return self.answer(task, given, trained, memory)
