"""Training accuracy: the share of samples that the model classifies correctly during training."""

from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from flame.tasks.task import Objective, OpenTask, Rows, TorchObjective
from flame.tasks.task_views import view_of
from flame.vectors import Vector


class Tally:
    """Counts correct and seen samples. A sample that is used again counts again."""

    def __init__(self) -> None:
        self.right = self.seen = 0

    @property
    def accuracy(self) -> float | None:
        """None if no sample was seen."""
        return self.right / self.seen if self.seen else None

    def watch(self, task: OpenTask) -> OpenTask:
        """Return the task with objectives that are counted here."""

        def objective(rows: Rows, *, training: bool = False) -> Objective:
            return self._counted(task.objective(rows, training=training))

        def training_objectives(batches: Sequence[Rows]) -> Iterator[Objective]:
            return map(self._counted, task.training_objectives(batches))

        return view_of(task, objective=objective, training_objectives=training_objectives)

    def _counted(self, objective: Objective) -> Objective:
        if not isinstance(objective, TorchObjective):
            return Watched(objective, self)
        objective.on_hits = self.count
        return objective

    def count(self, hits: NDArray[np.bool_]) -> None:
        """Add the samples of one step."""
        self.right += int(hits.sum())
        self.seen += len(hits)


class Watched:
    """An objective that counts its samples whenever a method computes their losses."""

    def __init__(self, objective: Objective, tally: Tally) -> None:
        self._objective, self._tally = objective, tally
        self.module_parameters = getattr(objective, "module_parameters", None)

    def losses(self, theta: Vector) -> Vector:
        self._tally.count(self.hits(theta))
        return self._objective.losses(theta)

    def jvp(self, theta: Vector, probes: NDArray[np.float64]) -> tuple[Vector, Vector]:
        self._tally.count(self.hits(theta))
        return self._objective.jvp(theta, probes)

    def gradient(self, theta: Vector, *, recompute: bool = False) -> tuple[Vector, Vector]:
        self._tally.count(self.hits(theta))
        return self._objective.gradient(theta, recompute=recompute)

    def hits(self, theta: Vector) -> NDArray[np.bool_]:
        return self._objective.hits(theta)
