"""Replays the journals of a real run.

Each process has its own journal, with the messages that it received. If their tensors aren't
stored, they come from the other side: `Workers` computes what the server received, and
`SentDown` finds what the workers did.
"""

import weakref
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, suppress
from functools import cached_property, partial
from pathlib import Path
from shutil import disk_usage, rmtree
from tempfile import mkdtemp
from typing import Any

from flame.core.computations import Combine, Worked
from flame.core.effects import Compute, Send
from flame.core.events import ComputeDone, Event, PeerDown, Received
from flame.core.messages import SERVER, Assign
from flame.core.tensor import Tensor
from flame.roles.client import clients
from flame.roles.server import ServerRole
from flame.runtime.idle_client_weights import HeldWeights
from flame.runtime.replay.journal_steps import Stepped, feed, has_server, open_journal
from flame.runtime.replay.recorded_results import (
    Get,
    NotReproduced,
    Recorded,
    RecordedResults,
    checked,
    read_event,
)
from flame.runtime.run_assembly import Roles
from flame.runtime.storage.memory_spill import Spill
from flame.runtime.storage.tensor_store import Blobs, PackWriter
from flame.store.replay_outcomes import Divergence
from flame.tasks.task import Facts

JOURNAL = f"journal/{SERVER}-1.jsonl"
"""The server's journal. It has only one, since a resume cuts it back and continues it."""


def real_steps(results: RecordedResults, path: Path, sent_down: "SentDown") -> Iterator[Stepped]:
    """Replay a journal that has every step. Raises Divergence at the first difference."""
    header, facts, recorded = open_journal(results, path)
    condition, blobs = results.condition, results.blobs
    if not has_server(header):
        get = partial(_Named, sent_down.get) if blobs.is_partial else blobs.get
        machines = clients(condition, facts, header["level"])
        return feed(machines, recorded, partial(read_event, get=get))
    roles = Roles.new(condition, results.run.world, facts)
    if blobs.lacks_some_of(SERVER):
        return Workers(results, facts).answer(roles.server, recorded)
    return feed(roles.by_node(), recorded, partial(read_event, get=blobs.get))


class Workers:
    """Stands in for the workers of a real run, while the journal of its server is replayed.

    computes_all: whether stored updates are computed too.
    keep: is called with the client and the result of each work that is computed.
    """

    def __init__(
        self,
        results: RecordedResults,
        facts: Facts,
        computes_all: bool = False,
        keep: Callable[[str, ComputeDone], None] = lambda node, done: None,
    ) -> None:
        self._results, self._keep = results, keep
        self._clients = clients(results.condition, facts, "summary")
        self._held, self._spill = HeldWeights(results.condition, self._clients), Spill()
        # What a client remembers isn't in this journal, and later updates build on it.
        self._computes_all = computes_all or results.condition.remembers
        self._work: dict[str, Compute] = {}
        self._combine: Combine | None = None

    def answer(self, server: ServerRole, recorded: Iterable[Recorded]) -> Iterator[Stepped]:
        """Feed recorded steps to the server. Raises Divergence or NotReproduced."""
        for step in feed({SERVER: server}, recorded, self._event):
            self._follow(step)
            yield step

    def _follow(self, step: Stepped) -> None:
        if isinstance(step.event, PeerDown):
            self._clients[step.event.node].step(0, step.event)
        elif isinstance(step.event, Received):
            self._held.sent(step.event.src, SERVER, step.event.msg)
        for sent in step.effects or ():
            if isinstance(sent, Compute) and isinstance(sent.request, Combine):
                self._combine = sent.request
            if isinstance(sent, Send) and isinstance(sent.msg, Assign):
                self._held.sent(SERVER, sent.to, sent.msg)
                begun = self._clients[sent.to].step(0, Received(SERVER, sent.msg))
                self._work[sent.to] = next(each for each in begun if isinstance(each, Compute))

    def _event(self, event: Recorded) -> Event:
        if event["kind"] == "received":
            return self._update(event)
        if self._combine is not None and event.get("result", {}).get("kind") == "combined":
            return self._results.answer(self._combine, event)
        return read_event(event, self._results.blobs.get)

    def _update(self, event: Recorded) -> Event:
        """Return the arrival of an update, and let its client finish the work."""
        node, update = event["src"], event["msg"]
        what, work = f"update {update['id']} of {node}", self._work.pop(node, None)
        if work is None or work.job != update["id"]:
            raise NotReproduced(f"{what} answers no open assignment")
        if not self._computes_all and (stored := self._results.stored(event)) is not None:
            self._clients[node].step(0, ComputeDone(work.job, Worked({}, 0, 0.0, 0.0, 0.0)))
            return stored
        result = self._results.instead_of_stored(work.request)
        assert isinstance(result, Worked)
        tensors = checked(result.sent, update["payload"]["tensors"], what)
        self._keep(node, ComputeDone(work.job, result))
        self._clients[node].step(0, ComputeDone(work.job, self._spill.result(node, result)))
        return read_event(event, tensors.__getitem__)


class SentDown:
    """What workers were sent, which they need if they compute weights from differences."""

    def __init__(self, results: RecordedResults) -> None:
        self._results = results

    def get(self, digest: str) -> Tensor:
        blobs = self._results.blobs if digest in self._results.blobs else self._sent_again
        if digest not in blobs and blobs.is_partial:
            raise NotReproduced("what workers were sent doesn't fit on the disk of TMPDIR")
        if digest not in blobs:
            raise NotReproduced(f"the server's journal doesn't lead to tensor {digest}")
        return blobs.get(digest)

    @cached_property
    def _sent_again(self) -> Blobs:
        folder = Path(mkdtemp(prefix="flame-"))
        weakref.finalize(self, rmtree, folder, ignore_errors=True)
        room = disk_usage(folder).free // 2
        with closing(PackWriter(folder / "sent.pack", budget=room)) as pack, suppress(Divergence):
            for step in real_steps(self._results, self._results.run.path / JOURNAL, self):
                assert isinstance(step.machine, ServerRole)
                for each in step.effects or ():
                    if isinstance(each, Send) and isinstance(each.msg, Assign):
                        resent = step.machine.model.downloads.weights(each.msg.version)
                        for value in (*each.msg.payload.tensors.values(), *resent.tensors.values()):
                            pack.put(value)
        return Blobs(folder)


class _Named(Tensor):
    """A tensor that is loaded only if more than its digest is needed. Clients pass most on."""

    def __init__(self, get: Get, digest: str) -> None:
        self._get, self._digest, self.view = get, digest, None

    def __getattr__(self, name: str) -> Any:
        if name not in ("dtype", "shape", "data", "nbytes"):
            raise AttributeError(name)
        value = self._get(self.digest)
        self.dtype, self.shape, self.data = value.dtype, value.shape, value.data
        self.nbytes = value.nbytes
        return getattr(value, name)

    def __repr__(self) -> str:
        return f"Tensor({self.digest[:8]})"
