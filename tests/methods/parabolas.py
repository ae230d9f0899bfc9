"""A task that is small enough to compute by hand: one parameter, and a parabola for each client."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from flame.config import Condition
from flame.core.computations import Evaluated
from flame.core.tensor import Tensor
from flame.roles.client import clients
from flame.roles.server import ServerRole
from flame.runtime.compute.executors import Inline
from flame.runtime.compute.learner_setup import open_learner
from flame.runtime.simulation import Simulation
from flame.runtime.storage.journal import NoJournal
from flame.tasks.task import Facts, OpenTask, Rows, Setting
from flame.tasks.user_task import Task
from flame.telemetry.records import AggRound, Level
from flame.telemetry.writer import NoTelemetry
from flame.vectors import Layout, Vector, tensor, vector


class Parabolas(Task):
    """Client i has `samples[i]` samples with the loss curvature[i] (x - minimum[i])^2 / 2.

    After the end of a list it starts again.
    """

    curvature: tuple[float, ...] = (1.0, 2.0)
    minimum: tuple[float, ...] = (1.0, 4.0)
    samples: tuple[int, ...] = (1, 3)

    def open(self, setting: Setting) -> "OpenParabolas":
        return OpenParabolas(self, setting.clients)


class Parabola:
    """An `Objective`.

    a, m: curvature and minimum of each sample, shape (b,).
    """

    def __init__(self, a: Vector, m: Vector) -> None:
        self.a, self.m = a, m

    def losses(self, theta: Vector) -> Vector:
        return self.a * (theta - self.m) ** 2 / 2

    def gradient(self, theta: Vector, *, recompute: bool = False) -> tuple[Vector, Vector]:
        return self.losses(theta), np.mean(self.a * (theta - self.m), keepdims=True)


class OpenParabolas(OpenTask):
    def __init__(self, task: Parabolas, clients: tuple[str, ...]) -> None:
        a, m, n = (
            np.resize(values, len(clients))
            for values in (task.curvature, task.minimum, task.samples)
        )
        self._all = Parabola(np.repeat(a, n), np.repeat(m, n))
        self._rows = dict(
            zip(clients, np.split(np.arange(n.sum()), np.cumsum(n)[:-1]), strict=True)
        )
        samples = {client: len(rows) for client, rows in self._rows.items()}
        self.facts = Facts(
            Layout(("x",), ((1,),), "float64"),
            {"theta": tensor(np.zeros(1))},
            samples,
            "parabolas",
            "parabola",
        )

    def rows(self, client: str) -> Rows:
        return self._rows[client]

    def objective(self, rows: Rows, *, training: bool = False) -> Parabola:
        return Parabola(self._all.a[rows], self._all.m[rows])

    def evaluate(self, weights: Mapping[str, Tensor]) -> Evaluated:
        loss = float(np.mean(self._all.losses(vector(weights["theta"]))))
        return Evaluated(loss, -loss, len(self._all.a))


def condition(method: Any, commits: int = 1, **changes: Any) -> Condition:
    """Return a condition with two clients of `Parabolas`, both in every round."""
    plain = {
        "task": f"{__name__}:Parabolas",
        "clients": 2,
        "buffer_size": 2,
        "concurrency": 2,
        "eval": {"every": 0},
        "stop": {"rounds": commits},
    }
    return Condition.model_validate(plain | {"method": method} | changes)


class Closes(NoTelemetry):
    """A telemetry sink that keeps the record of each closed cycle."""

    def __init__(self) -> None:
        self.closes: list[AggRound] = []

    def write(self, node: str, t_ns: int, stamp_ns: int | None, record: Any) -> None:
        if isinstance(record, AggRound):
            self.closes.append(record)

    def takes(self, level: Level) -> bool:
        return True


def federation(
    of: Condition, sink: NoTelemetry | None = None, **how: Any
) -> tuple[ServerRole, Simulation]:
    """Return a server, and a simulation that is ready to run.

    how: arguments of `Simulation`.
    """
    learner = open_learner(of)
    facts = learner.facts
    server = ServerRole(of, facts)
    return server, Simulation(
        server, clients(of, facts), Inline(learner), NoJournal(), sink or NoTelemetry(), **how
    )


def model(of: Condition) -> Vector:
    """Return theta, shape (p,), at the end of a simulated run."""
    server, simulation = federation(of)
    simulation.run()
    return vector(server.model.weights["theta"])
