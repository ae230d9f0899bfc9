"""Lets a simulation begin with the results of its trial, which has computed the same work.

Up to 64 MiB are kept. They count in the run's wall time, but not in its CPU time.
"""

from dataclasses import dataclass, replace

from flame.core.computations import Request, Work, Worked
from flame.core.tensor import digest_of
from flame.runtime.compute.executors import Executor, Finished, OnDemand, Ticket

KEPT_BYTES = 64 << 20


class KeptResults:
    """The first results that fit into KEPT_BYTES. Each answers only the very same request."""

    def __init__(self) -> None:
        self._results: dict[str, Finished] = {}
        self._room, self._last_version = KEPT_BYTES, -1

    def keep(self, work: Work, finished: Finished) -> None:
        worked = finished.result
        assert isinstance(worked, Worked)
        self._room -= sum(each.nbytes for each in (*worked.sent.values(), *worked.kept.values()))
        if self._room >= 0:
            self._results[_key(work)] = replace(
                finished, result=replace(worked), is_from_trial=True
            )
            self._last_version = max(self._last_version, work.version)

    def take(self, request: Request) -> Finished | None:
        if not isinstance(request, Work) or request.version > self._last_version:
            return None
        return self._results.pop(_key(request), None)

    def discard(self) -> None:
        """Forget all results, and keep no more."""
        self._results.clear()
        self._room = self._last_version = -1


def _key(work: Work) -> str:
    return f"{replace(work, given={}, kept={})} {digest_of(work.given)} {digest_of(work.kept)}"


@dataclass
class ReusingExecutor:
    """Passes on only those tasks whose results weren't kept."""

    others: Executor
    kept: KeptResults
    _reused: int = 0

    def submit(self, task: Request) -> Ticket:
        finished = self.kept.take(task)
        if finished is None:
            return self.others.submit(task)
        self._reused += 1
        return OnDemand(lambda: finished)

    def counts(self) -> dict[str, int]:
        counts = self.others.counts()
        return counts | {"tasks": counts["tasks"] + self._reused}

    def close(self) -> None:
        self.kept.discard()
        self.others.close()
