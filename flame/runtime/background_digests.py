"""Lets a simulation go on with its next jobs while a thread hashes a large new model.

BLAKE2b can't be divided among cores, and takes longer than the rest of a commit. Only the journal
and the records need the digest. So what they are given meanwhile waits here, and the thread then
writes it in the same order, with the same bytes. A checkpoint waits for that.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from threading import Lock
from typing import Any

from flame.core.effects import Effect, Emit
from flame.core.events import Event
from flame.core.tensor import LARGE, Tensor, digest_of
from flame.roles.server import ServerRole
from flame.roles.updates.digests import MODEL_DIGEST
from flame.system.thread_pool import Background, thread_count
from flame.telemetry.records import AggRound


def gains_by_late_digests(server: ServerRole) -> bool:
    return server.model.weights["theta"].nbytes >= LARGE and thread_count() > 1


class LateDigests:
    """The thread that hashes, and the writes that wait for it."""

    def __init__(self) -> None:
        self._hashing: Background[None] | None = None
        self._waiting: list[Callable[[], object]] | None = None
        self._writing = Lock()

    def step(self, server: ServerRole, now: int, event: Event) -> Sequence[Effect]:
        """Let the server take a step. The digests of models in its records are filled in later."""
        models: list[dict[str, Tensor]] = []

        def leave_out(weights: Mapping[str, Tensor]) -> str:
            models.append(dict(weights))
            return ""

        token = MODEL_DIGEST.set(leave_out)
        try:
            effects = server.step(now, event)
        finally:
            MODEL_DIGEST.reset(token)
        if models:
            self.finish()
            records = (each.record for each in effects if type(each) is Emit)
            rounds = [each for each in records if type(each) is AggRound]
            self._waiting = []
            self._hashing = Background(partial(self._hash_and_write, rounds, models))
            if not self._hashing.has_thread:
                self.finish()
        return effects

    def _hash_and_write(self, rounds: list[AggRound], models: list[dict[str, Tensor]]) -> None:
        for record, weights in zip(rounds, models, strict=True):
            record.model = digest_of(weights)
        with self._writing:
            waiting, self._waiting = self._waiting, None
            for write in waiting or ():
                write()

    def write(self, function: Callable[..., object], *arguments: Any) -> None:
        """Call a function that writes, now or when the digest is known."""
        with self._writing:
            if self._waiting is not None:
                self._waiting.append(partial(function, *arguments))
                return
        self.finish()
        function(*arguments)

    def finish(self) -> None:
        """Wait until all is written. Raises what a write in the thread has raised."""
        hashing, self._hashing = self._hashing, None
        if hashing is not None:
            hashing.result()
