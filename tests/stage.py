"""Runs one server without clients: a test creates each event, and sees its effects.

The test decides when an update arrives and what it contains, so that each commit can be checked by
hand. theta starts at (0, 0), the server steps with learning rate 1, and delays are 1, 2, 3, ... s.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import reduce
from hashlib import blake2b
from operator import xor
from typing import Any

import numpy as np

from flame.config.condition import Condition
from flame.core.computations import Evaluated
from flame.core.effects import Compute, Effect, Emit, Send, Stop
from flame.core.events import ComputeDone, Event, Received, Started, TimerFired
from flame.core.messages import Assign, Payload, Update
from flame.core.tensor import Tensor
from flame.core.time import SECOND
from flame.roles.server import ServerRole
from flame.tasks.task import Facts
from flame.telemetry.records import Level
from flame.vectors import Layout, tensor, vector

PLAIN: dict[str, Any] = {
    "task": {"type": "surrogate", "parameters": 2, "bins": 3},
    "clients": 3,
    "buffer_size": 2,
    "concurrency": 3,
    "delays": {"values": [1, 2, 3, 4, 5, 6]},
    "loop": "async",
    "select": "all",
    "commit": ["agg_goal"],
    "eval": {"every": 0},
    "server_opt": {"type": "sgd", "lr": 1.0},
    "stop": {"cycles": 100},
}


def condition(**changes: Any) -> Condition:
    """Return a condition with three clients, K = 2 and C = 3.

    It is asynchronous, and each cycle commits. `changes` are keys of the condition.
    """
    return Condition.model_validate(PLAIN | changes)


def numbers(*values: float) -> Tensor:
    """Return a float64 tensor."""
    return tensor(np.array(values, np.float64))


def fingerprint(*nodes: str) -> str:
    """Return what stands for a set of free clients in telemetry, computed from its definition."""
    marks = (blake2b(node.encode(), digest_size=8).digest() for node in nodes)
    return f"{reduce(xor, (int.from_bytes(mark, 'big') for mark in marks), 0):016x}"


@dataclass
class StepEffects:
    """The effects of one step."""

    effects: list[Effect]

    @property
    def assigns(self) -> dict[str, Assign]:
        """The assignments that were sent, by client."""
        return {
            effect.to: effect.msg
            for effect in self.effects
            if isinstance(effect, Send) and isinstance(effect.msg, Assign)
        }

    @property
    def evaluations(self) -> list[Compute]:
        """The evaluations that were requested."""
        return [effect for effect in self.effects if isinstance(effect, Compute)]

    @property
    def stop(self) -> Stop | None:
        """The end of the run, if it ended."""
        return next((effect for effect in self.effects if isinstance(effect, Stop)), None)

    def records[T](self, kind: type[T]) -> list[T]:
        """Return the emitted records of a kind."""
        return [
            effect.record
            for effect in self.effects
            if isinstance(effect, Emit) and isinstance(effect.record, kind)
        ]

    def of[T](self, kind: type[T]) -> list[T]:
        """Return the effects of a kind."""
        return [effect for effect in self.effects if isinstance(effect, kind)]


@dataclass
class Stage:
    """A server, and the assignments that it has sent. now: time of the last step, in ns."""

    condition: Condition
    init: Sequence[float] = (0.0, 0.0)
    level: Level = "full"
    now: int = 0
    sent: dict[int, tuple[str, Assign]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        bins = getattr(self.condition.task, "bins", 3)
        theta, samples = numbers(*self.init), dict.fromkeys(self.condition.nodes, 8)
        facts = Facts(Layout.whole(theta), {"theta": theta}, samples, "", "", bins=bins)
        self.machine = ServerRole(self.condition, facts, self.level)

    @property
    def theta(self) -> tuple[float, ...]:
        """The model."""
        return tuple(vector(self.machine.model.weights["theta"]).tolist())

    def step(self, event: Event, at: float | None = None) -> StepEffects:
        """Handle one event at `at` seconds, or at the time of the last one."""
        self.now = self.now if at is None else round(at * SECOND)
        step = StepEffects(self.machine.step(self.now, event))
        self.sent |= {assign.id: (node, assign) for node, assign in step.assigns.items()}
        return step

    def start(self) -> StepEffects:
        """Start with all clients."""
        return self.step(Started())

    def update(self, id: int, *delta: float, loss: float = 1.0) -> Received:
        """Return the event of the answer to assignment `id`."""
        node, assign = self.sent[id]
        payload = Payload("update", {"delta": numbers(*(delta or (1.0, 1.0)))})
        return Received(
            node,
            Update(
                id, assign.version, assign.bin, assign.iteration, assign.due, payload, 8, loss, 2.0
            ),
        )

    def answer(self, id: int, *delta: float, at: float | None = None) -> StepEffects:
        """Deliver the answer to assignment `id`, at its due unless `at` is given."""
        _, assign = self.sent[id]
        return self.step(self.update(id, *delta), assign.due / SECOND if at is None else at)

    def scored(
        self, version: int, score: float = 0.5, at: float | None = None, loss: float = 1.0
    ) -> StepEffects:
        """Deliver the evaluation of a version."""
        return self.step(ComputeDone(version, Evaluated(loss, score, 10)), at)

    def timer(self, at: float, rank: int, node: str = "") -> StepEffects:
        """Let a timer fire at its stamp."""
        return self.step(TimerFired((round(at * SECOND), rank, node, 0)), at)
