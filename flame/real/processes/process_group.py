"""Starts, restarts and ends the processes of a real run.

A run has one process group. Processes are started from a fork server that has loaded torch, so they
start within seconds and share its memory. At the end the group gets TERM, and KILL after a pause.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from multiprocessing.process import BaseProcess
from time import monotonic, sleep
from typing import Any

from flame.core.messages import SERVER
from flame.real.control_messages import Founded
from flame.real.processes.client_host import ProcessSpec
from flame.real.processes.entry_points import server_main, worker_main
from flame.real.transport.session import incarnation_of
from flame.runtime.compute.executors import fork_server, without_main
from flame.system.processes import CAN_FORK, PipeEnd, end_group, is_group_alive

GRACE_S = 3.0
FOUND_WAIT_S = 60.0
"""How long the first process may take to start, as the fork server loads torch before."""


class StartError(Exception):
    """The processes can't be started. str() says why, with a remedy."""


@dataclass(slots=True)
class Child:
    """One process.

    life: number of its incarnation, counted over all parts of a resumed run.
    respawns: how often it was restarted.
    buried: whether its end has been handled.
    """

    name: str
    nodes: list[str]
    process: BaseProcess
    pipe: PipeEnd
    life: int = 0
    respawns: int = 0
    ready: bool = False
    buried: bool = False

    @property
    def incarnation(self) -> str:
        """Name of this incarnation."""
        return incarnation_of(self.name, self.life)

    def tell(self, order: Any) -> None:
        """Send an order. Nothing happens if the process has ended."""
        with suppress(OSError):
            self.pipe.send(order)


def _has_group(pipe: PipeEnd, wait_s: float) -> bool:
    """Whether the first process has created the process group, which the others join."""
    try:
        return pipe.poll(wait_s) and isinstance(pipe.recv(), Founded)
    except EOFError, OSError:
        return False


class ProcessGroup:
    """The server and the workers of one run."""

    def __init__(self, spec: ProcessSpec) -> None:
        self._context = fork_server()
        self.spec = spec
        # Without fork, the process does all its imports before it can report.
        self._wait_s = FOUND_WAIT_S + (0 if CAN_FORK else spec.condition.limits.ready_wait_s)
        self.children: dict[str, Child] = {}

    def start(self) -> None:
        """Start all processes.

        Raises StartError if the first one doesn't start in time.
        """
        self._start(SERVER, [SERVER], server_main, ())
        if not self.spec.group:
            self.kill(SERVER)
            raise StartError(
                f"the server's process didn't start within {self._wait_s:.0f} s, or ended at"
                " once\nhint: see logs/aggregator.log; this machine may be too busy for a"
                " real run; try again later"
            )
        for name, nodes in self.spec.slots().items():
            if name not in self.spec.remote():
                self._start_worker(name, nodes, 0)

    def restart(self, child: Child) -> None:
        """Restart a worker that has died."""
        child.pipe.close()
        self._start_worker(child.name, child.nodes, child.respawns + 1)

    def _start_worker(self, name: str, nodes: list[str], respawn: int) -> None:
        life = self.spec.lives + respawn
        self._start(name, nodes, worker_main, (name, life, nodes))
        self.children[name].life, self.children[name].respawns = life, respawn

    def _start(
        self, name: str, nodes: list[str], main: Callable[..., None], args: tuple[Any, ...]
    ) -> None:
        mine, theirs = self._context.Pipe()
        target = _InEnvironment(self.spec.environment, main)
        process = self._context.Process(
            target=target, args=(self.spec, *args, theirs), name=name, daemon=True
        )
        try:
            with without_main():
                process.start()
        except (EOFError, OSError) as error:
            raise StartError(
                f"`{name}` can't be started, as the process that starts the others was killed"
                f" ({type(error).__name__})\nhint: `flame resume` continues the run"
            ) from error
        theirs.close()
        self.children[name] = Child(name, nodes, process, mine)
        if self.spec.group == 0 and process.pid is not None and _has_group(mine, self._wait_s):
            self.spec = replace(self.spec, group=process.pid)

    def kill(self, name: str) -> None:
        self.children[name].process.kill()

    def join(self, names: list[str], patience: float) -> list[str]:
        """Wait for processes to end. Returns those that are still running after `patience`
        seconds.
        """
        until = monotonic() + patience
        for name in names:
            self.children[name].process.join(max(0.0, until - monotonic()))
        return [name for name in names if self.children[name].process.is_alive()]

    def tear_down(self) -> None:
        """End all processes: TERM, then KILL."""
        names = list(self.children)
        for kill in (False, True):
            if not self.join(names, 0.0) and not is_group_alive(self.spec.group):
                break
            end_group(self.spec.group, kill=kill)
            self.join(names, GRACE_S)
        for child in self.children.values():
            child.pipe.close()
        self._wait_gone()

    def _wait_gone(self) -> None:
        until = monotonic() + GRACE_S
        while is_group_alive(self.spec.group) and monotonic() < until:
            sleep(0.02)


@dataclass(frozen=True, slots=True)
class _InEnvironment:
    """A process's function, whose loading gives that process the launcher's environment.

    Its arguments are loaded next, which executes the user's modules. These would else find the
    environment with which the fork server has started.
    """

    environment: dict[str, str]
    main: Callable[..., None]

    def __call__(self, *arguments: Any) -> None:
        self.main(*arguments)

    def __reduce__(self) -> tuple[Any, ...]:
        return _enter_environment, (self.environment, self.main)


def _enter_environment(environment: dict[str, str], main: Callable[..., None]) -> Any:
    os.environ.clear()
    os.environ.update(environment)
    return main
