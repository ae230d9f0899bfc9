"""Hosts the clients of a worker, in a process of the launcher or on another host."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from flame.config.condition import Condition
from flame.config.world import World
from flame.core.effects import Stop
from flame.core.state_machine import StateMachine
from flame.core.time import in_seconds, seconds
from flame.launch.preflight.placement import Seat
from flame.real.client_state_store import Memories, PersistentClient
from flame.real.driver import Driver
from flame.real.transport.credentials import Access
from flame.real.transport.mqtt import MqttTransport
from flame.real.transport.session import incarnation_of
from flame.real.worker_side import WorkerSide
from flame.roles.client import clients
from flame.runtime.compute.executors import ComputeThread
from flame.runtime.compute.learner import Learner
from flame.runtime.storage.client_models import ClientModelFiles
from flame.runtime.storage.run_files import RunFiles, open_books, presence
from flame.system.file_digests import FileDigests, known_digests
from flame.telemetry.records import StepTiming


@dataclass(frozen=True, slots=True)
class ProcessSpec:
    """What a process needs to know.

    run: its directory.
    group: process group to join; 0 to create one.
    code: digest of the launcher's code.
    environment: the launcher's; a fork server would keep that of its own start.
    keys: the key of each worker (`real.transport.packet_seals`).
    lives: number of incarnations that workers already had, if the run is resumed.
    seats: place of each process, by name.
    fingerprints: of run and condition, if this host can't compute them.
    digests: of the large files that the launcher has hashed.
    own_access: to the run's own broker.
    """

    run: Path
    condition: Condition
    world: World
    host: str
    port: int
    group: int
    code: str
    environment: dict[str, str]
    keys: Mapping[str, bytes] = field(repr=False)
    lives: int = 0
    seats: Mapping[str, Seat] = field(default_factory=dict)
    fingerprints: tuple[str, str] | None = None
    digests: FileDigests = field(default_factory=known_digests)
    own_access: Access | None = None

    @property
    def access(self) -> Access:
        return self.own_access or Access.of(self.world)

    def seat(self, name: str) -> Seat:
        return self.seats.get(name, Seat(self.world.device))

    def slots(self) -> dict[str, list[str]]:
        """Return the clients of each worker, assigned in turn."""
        nodes, workers = self.condition.nodes, self.world.workers + self.world.remote
        return {
            f"w{number}": list(nodes[number::workers]) for number in range(min(workers, len(nodes)))
        }

    def remote(self) -> dict[str, list[str]]:
        """Return the clients of each worker that joins from another host and has any."""
        joining = self.world.joining
        return {name: nodes for name, nodes in self.slots().items() if name in joining}


def serve(
    spec: ProcessSpec,
    name: str,
    life: int,
    nodes: list[str],
    learner: Learner,
    mailbox: "SimpleQueue[Any]",
    report: Callable[[Any], None],
    patience: int | None = None,
) -> Stop:
    """Host the clients `nodes` until the run ends.

    patience: ns without a message from the server after which to stop; None if a launcher
        watches this process.
    """
    condition = spec.condition
    world = spec.world
    facts = learner.facts
    incarnation = incarnation_of(name, life)
    run_files = open_books(
        spec.run, name, str(life), condition, world, facts, nodes, fingerprints=spec.fingerprints
    )
    everybody = clients(condition, facts, world.level)
    presences = [
        presence(node, incarnation, everybody[node].profile, facts, spec.code) for node in nodes
    ]
    memories = Memories(spec.run)
    recalled = {node: [*memories.recall(node)] for node in nodes}
    oldest = {node: events[0].job for node, events in recalled.items() if events}
    side = WorkerSide(name, incarnation, presences, report, patience, 1 + spec.lives, oldest)
    transport = transport_of(
        spec, name, incarnation, {name: nodes}, mailbox, hears=patience is not None
    )
    compute = ComputeThread(learner, mailbox.put)
    machines: dict[str, StateMachine] = {node: everybody[node] for node in nodes}
    keeps_models = condition.method.has_personal_models and name not in world.joining
    if condition.remembers or keeps_models:
        models = ClientModelFiles(spec.run, world) if keeps_models else None
        machines = {
            node: PersistentClient(node, machine, memories, models)
            for node, machine in machines.items()
        }
    driver = Driver(
        machines,
        side,
        transport,
        mailbox,
        compute,
        run_files.journal,
        run_files.sink,
        seconds(condition.limits.heartbeat_s),
        waits=world.wait,
    )
    for node in nodes:
        for event in recalled.pop(node):
            driver.deliver(node, event)
    stop = driver.run()
    close(run_files, nodes[0], driver, learner)
    transport.close()
    return stop


def transport_of(
    spec: ProcessSpec,
    name: str,
    incarnation: str,
    slots: Mapping[str, Sequence[str]],
    mailbox: "SimpleQueue[Any]",
    *,
    hears: bool = False,
) -> MqttTransport:
    """Create a connected transport.

    slots: the clients of each worker that it talks to.
    hears: whether to receive the server's heartbeats.

    Raises TransportError.
    """
    limits = spec.condition.limits
    transport = MqttTransport(
        spec.run.name,
        name,
        incarnation,
        spec.host,
        spec.port,
        slots,
        spec.keys,
        mailbox.put,
        limits,
        hears=hears,
        access=spec.access,
    )
    transport.connect(limits.ready_wait_s)
    return transport


def close(run_files: RunFiles, node: str, driver: Driver, learner: Learner) -> None:
    """Stop computing, record cache statistics, and close the files."""
    driver.compute.close()
    run_files.sink.write(
        node, driver.now, None, StepTiming("loop", in_seconds(driver.now), learner.counts())
    )
    run_files.close()
