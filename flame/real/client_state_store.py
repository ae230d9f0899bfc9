"""Stores the memory of clients in a real run, so that a restarted worker finds it.

Some methods let a client keep something (SCAFFOLD's control variate). The worker writes it to
`memory/<client>/<job>.safetensors` in the run's directory before the update is sent. A restarted
worker loads all files, and the next assignment says which one counts. The server deletes files
that no checkpoint needs.

Simulations don't use this: their checkpoints include the clients.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from flame.core.computations import Worked
from flame.core.effects import Effect
from flame.core.events import ComputeDone, Event, Remembered, TimerKey
from flame.core.state_machine import StateMachine
from flame.runtime.storage.client_models import ClientModelFiles
from flame.runtime.storage.memory_spill import Spill
from flame.system.durable_files import move_durably
from flame.tensors import safetensors_codec
from flame.tensors.result_digests import as_results


class Memories:
    """The stored memories of one run."""

    def __init__(self, run: Path) -> None:
        self._folder = run / "memory"
        self.spill = Spill(run)

    def keep(self, client: str, event: Event) -> None:
        """Store what a computation left, if it left anything."""
        if (
            isinstance(event, ComputeDone)
            and isinstance(event.result, Worked)
            and event.result.kept
        ):
            path = self._folder / client / f"{event.job}.safetensors"
            path.parent.mkdir(parents=True, exist_ok=True)
            aside = path.with_suffix(f".{os.getpid()}")
            safetensors_codec.write(aside, event.result.kept)
            move_durably(aside, path)

    def recall(self, client: str) -> Iterator[Remembered]:
        """Yield all stored memories of a client, oldest first."""
        for job in sorted(self._jobs(client)):
            with suppress(FileNotFoundError):  # the server has just deleted it
                data = (self._folder / client / f"{job}.safetensors").read_bytes()
                yield Remembered(
                    job, self.spill.memory(client, as_results(safetensors_codec.unpack(data)))
                )

    def prune(self, taken: Mapping[str, int]) -> None:
        """Delete memories from before the last accepted answer of each client. taken: its job."""
        for client, last in taken.items():
            for job in self._jobs(client):
                if job < last:
                    self.forget(client, job)

    def damaged(self) -> list[tuple[str, int]]:
        """Return client and job of each file that can't be read."""
        found = []
        for path in sorted(self._folder.glob("*/*.safetensors")):
            try:
                safetensors_codec.unpack(path.read_bytes())
            except ValueError:
                found.append((path.parent.name, int(path.stem)))
        return found

    def forget(self, client: str, job: int) -> None:
        (self._folder / client / f"{job}.safetensors").unlink(missing_ok=True)

    def has(self, clients: list[str]) -> bool:
        """Whether any of these clients has a stored memory."""
        return any(self._jobs(client) for client in clients)

    def _jobs(self, client: str) -> list[int]:
        return [int(path.stem) for path in (self._folder / client).glob("*.safetensors")]


class PersistentClient:
    """A client whose memory and personal model are stored before its answer is sent."""

    def __init__(
        self, client: str, role: StateMachine, memories: Memories, models: ClientModelFiles | None
    ) -> None:
        self._models = models
        self._client, self._role, self._memories = client, role, memories

    @property
    def released(self) -> Sequence[TimerKey]:
        return self._role.released

    def step(self, now: int, event: Event) -> list[Effect]:
        self._memories.keep(self._client, event)
        if self._models is not None:
            self._models.keep(self._client, event)
        if isinstance(event, ComputeDone):
            event = replace(event, result=self._memories.spill.result(self._client, event.result))
        return self._role.step(now, event)

    def describe(self) -> str:
        return self._role.describe()
