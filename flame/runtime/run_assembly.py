"""Puts a run together: when it starts, goes on, is replayed or is rebuilt."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from flame.config.condition import Condition
from flame.config.world import World
from flame.core.client_names import Lazy
from flame.core.messages import SERVER
from flame.core.state_machine import StateMachine
from flame.roles.client import ClientRole, clients
from flame.roles.server import ServerRole
from flame.runtime.latency import DrawnLatency
from flame.runtime.simulation import Simulation
from flame.runtime.twin import Twin, order_in
from flame.tasks.task import Facts


@dataclass(frozen=True, slots=True)
class Roles:
    """All state machines of a run."""

    server: ServerRole
    clients: Mapping[str, ClientRole]

    @classmethod
    def new(cls, condition: Condition, world: World, facts: Facts) -> Self:
        server = ServerRole(condition, facts, world.level, world.unplanned)
        return cls(server, clients(condition, facts, world.level, server.roster.devices))

    def by_node(self) -> Mapping[str, StateMachine]:
        machines = Lazy[StateMachine](self.clients, self.clients.__getitem__)
        machines.add(SERVER, self.server)
        return machines

    def simulation(self, run: Path, *parts: Any, **options: Any) -> Simulation:
        """Return the driver that the run in this directory needs: a twin, a simulation on a
        testbed, or a plain one. The other arguments are those of `Simulation`.
        """
        if (order := order_in(run)) is not None:
            return Twin(order, self.server, self.clients, *parts, **options)
        latency = options["latency"]
        if isinstance(latency, DrawnLatency) and (testbed := latency.law.testbed) is not None:
            from flame.testbed.driver import OnTestbed

            parts = (testbed, latency.draw, self.server, self.clients, *parts)
            return OnTestbed(*parts, **options)
        return Simulation(self.server, self.clients, *parts, **options)
