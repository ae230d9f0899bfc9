"""Runs tasks ahead of the virtual clock, in several processes.

A thread for each process takes the most urgent task from one queue. Results wait in memory until
the clock reaches them, so the pool runs ahead only as far as they have room.

If the method reuses gradients, further work of a client on the same version and bin waits in a
queue of the process that has its gradient. No other process takes it from there: that one would
need as long for the gradient as the owner needs to finish what it is doing.
"""

from collections import Counter, defaultdict
from collections.abc import Callable
from concurrent.futures import BrokenExecutor
from heapq import heappop, heappush
from math import inf
from threading import Condition, Thread

from flame.core.computations import Evaluate, Request, Work
from flame.runtime.compute.evaluation_shares import EvaluateShare, Sharing, join_shares
from flame.runtime.compute.executors import Finished, TimedTicket
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.pool_process import END_S, Make, PoolProcess, identity
from flame.system.warning import tell

BATCH_S = 0.005
"""Short tasks are sent to a process together, as many as take about this long."""
AHEAD_BYTES = 512 << 20
"""Memory for results that wait, besides one for each process."""
SHARES_PER_PROCESS = 8
"""An evaluation is cut into so many shares, so that all processes end at about the same time."""
SHARED_FROM_S = 0.1
"""Shorter evaluations aren't shared."""


Trial = tuple[Work, Finished]
"""A piece of work, and what it gave in this process."""
Queue = list[tuple[tuple[float, int], int]]
"""A heap of tasks, as their urgency and number."""


def _check(new: list[PoolProcess], loaded: str | None, trial: Trial | None) -> None:
    is_same = all(loaded in (None, each.loaded) for each in new)
    if is_same and new and trial:  # digests don't cover all of a lazy dataset
        [finished] = new[0].run([trial[0]])
        if finished.error is not None:
            raise BrokenExecutor(f"another process fails at the same work: {finished.error}")
        is_same = finished.result == trial[1].result
    if not is_same:
        raise BrokenExecutor(
            "another process gets other data or results from the task; look for changed files,"
            " global state, or the order of a `set`"
        )


class Claim(TimedTicket):
    """A task of a pool. home: the process that must run it; None for any."""

    def __init__(self, pool: "Pool", task: Request, number: int) -> None:
        self._pool, self.task, self.number = pool, task, number
        self.finished: Finished | None = None
        self.is_read = False
        self.home: PoolProcess | None = None

    @property
    def nbytes(self) -> int:
        """About the size of its result."""
        task = self.task
        return sum(each.nbytes for each in task.given.values()) if isinstance(task, Work) else 0

    def wait(self) -> Finished:
        if not self.is_read:
            self._pool.finish(self)
            self.is_read = True
        assert self.finished is not None
        return self.finished

    def withdraw(self) -> bool:
        if not self.is_read:
            self.is_read = True
            self._pool.withdraw(self)
        return True


class SharedClaim(TimedTicket):
    """An evaluation that the processes of a pool share. learner: joins the shares."""

    def __init__(self, learner: Learner, task: Evaluate, shares: list[Claim]) -> None:
        self._learner, self._task, self._shares = learner, task, shares
        self.finished: Finished | None = None

    def wait(self) -> Finished:
        if self.finished is None:
            shares = [share.wait() for share in self._shares]
            self.finished = join_shares(self._learner, self._task, shares)
        return self.finished


class Pool:
    """Runs tasks in `size` processes, each with its own learner.

    source, patience: as in `PoolProcess`.
    longest_first: whether all work is needed before any more is handed out. Then the processes end
        at about the same time if they begin with the largest, which this function measures.
    reuses_gradients: whether work should go to the process that has its gradient.
    seconds: how long the last task of each kind took.
    """

    def __init__(
        self,
        source: Learner | Make,
        size: int,
        patience: float = 3600.0,
        longest_first: Callable[[Work], float] | None = None,
        reuses_gradients: bool = False,
    ) -> None:
        self._patience, self._size_of = patience, longest_first
        self._loaded = identity(source) if isinstance(source, Learner) else None
        self._joining: Learner | None = None
        if isinstance(source, Learner) and isinstance(source.task, Sharing):
            self._joining = source
        self._last_shared: SharedClaim | None = None
        self._changed = Condition()
        self._new: list[Claim] = []
        self._queues = defaultdict[PoolProcess | None, Queue](list)
        self.reuses_gradients = reuses_gradients
        self._latest_work: dict[str, tuple[int, int, PoolProcess]] = {}
        self._waiting: dict[int, Claim] = {}
        self._needed = self._tasks = self._claims = self._ahead = 0
        self._failure: BaseException | None = None
        self._closed = False
        self._threads: dict[PoolProcess, Thread] = {}
        self.seconds: dict[str, float] = {}
        self.grow([source] * size)

    @property
    def processes(self) -> list[PoolProcess]:
        return [*self._threads]

    def grow(self, sources: list[Learner | Make], trial: Trial | None = None) -> None:
        """Start a process for each, and wait until they have their learners.

        Raises BrokenExecutor if one can't start, or has another task than this process.
        """
        new: list[PoolProcess] = []
        try:
            new.extend(PoolProcess(each, self._patience) for each in sources)
            for process in new:
                process.run([])
            _check(new, self._loaded, trial)
        except BaseException:
            for process in new:
                process.kill()
                process.close()
            raise
        for process in new:
            self._threads[process] = Thread(target=self._feed, args=(process,), daemon=True)
            self._threads[process].start()

    def submit(self, task: Request) -> Claim | SharedClaim:
        if self._closed:
            raise RuntimeError("a pool takes no task after shutdown")
        self._tasks += 1
        # An algorithm's evaluation may score other weights than those of the request.
        if type(task) is not Evaluate or self._joining is None or not self._is_worth_sharing():
            return self._claim(task)
        count = SHARES_PER_PROCESS * len(self._threads)
        shares = [
            self._claim(EvaluateShare(task.version, task.weights, number=number, count=count))
            for number in range(count)
        ]
        self._last_shared = SharedClaim(self._joining, task, shares)
        return self._last_shared

    def _claim(self, task: Request) -> Claim:
        self._claims += 1
        self._new.append(Claim(self, task, self._claims))
        return self._new[-1]

    def _is_worth_sharing(self) -> bool:
        last = None if self._last_shared is None else self._last_shared.finished
        return len(self._threads) > 1 and (last is None or last.seconds >= SHARED_FROM_S)

    def finish(self, claim: Claim) -> None:
        """Wait for a task. All work of this moment is known now, so it is put in order."""
        with self._changed:
            for each in self._new:
                self._waiting[each.number] = each
                each.home = self._home_of(each.task)
                heappush(self._queues[each.home], (self._urgency(each), each.number))
            self._new, self._needed = [], claim.number
            self._changed.notify_all()
            self._changed.wait_for(lambda: claim.finished or self._failure)
            if claim.finished is None and self._failure is not None:
                raise self._failure
            self._ahead -= claim.nbytes
            self._changed.notify_all()
        for process in self._threads:
            while process.notices:
                tell(process.notices.pop(0))

    def withdraw(self, claim: Claim) -> None:
        """Forget a task whose result nobody will read."""
        with self._changed:
            if claim in self._new:
                self._new.remove(claim)
            elif self._waiting.pop(claim.number, None) is None:  # a process has taken it
                self._ahead -= claim.nbytes
                self._changed.notify_all()

    def _home_of(self, task: Request) -> PoolProcess | None:
        """Return the process that has the gradient of this task, if one has."""
        if not isinstance(task, Work) or task.node not in self._latest_work:
            return None
        version, bin_number, process = self._latest_work[task.node]
        return process if (version, bin_number) == (task.version, task.bin) else None

    def _urgency(self, claim: Claim) -> tuple[float, int]:
        if self._size_of is None or not isinstance(claim.task, Work):
            return -inf, claim.due
        return -self._size_of(claim.task), claim.due

    def _feed(self, process: PoolProcess) -> None:
        try:
            while self._run_batch(process):
                pass
        except BaseException as error:  # the simulation raises it
            with self._changed:
                self._failure = error
                self._changed.notify_all()

    def _run_batch(self, process: PoolProcess) -> bool:
        with self._changed:
            while not self._closed and not (batch := self._take_batch(process)):
                self._changed.wait()
            if self._closed:
                return False
        results = process.run([claim.task for claim in batch])
        with self._changed:
            for claim, finished in zip(batch, results, strict=True):
                claim.finished, self.seconds[claim.task.kind] = finished, finished.seconds
            self._changed.notify_all()
        return True

    def _take_batch(self, process: PoolProcess) -> list[Claim]:
        batch: list[Claim] = []
        seconds = 0.0
        while seconds < BATCH_S and (claim := self._take(process)):
            batch.append(claim)
            if self.reuses_gradients and isinstance(work := claim.task, Work):
                self._latest_work[work.node] = work.version, work.bin, process
            self._ahead += claim.nbytes
            seconds += self.seconds.get(claim.task.kind, BATCH_S)
        return batch

    def _take(self, process: PoolProcess) -> Claim | None:
        heads = []
        for queue in (self._queues[None], self._queues[process]):
            while queue and queue[0][1] not in self._waiting:
                heappop(queue)
            heads += queue[:1]
        if not heads:
            return None
        first = self._waiting[min(heads)[1]]
        has_room = self._ahead < AHEAD_BYTES + len(self._threads) * first.nbytes
        chosen = first if has_room else self._waiting.get(self._needed)
        if chosen is None or chosen.home not in (None, process):
            return None
        return self._waiting.pop(chosen.number)

    def counts(self) -> dict[str, int]:
        total = Counter({"tasks": self._tasks})
        for process in self._threads:
            total.update(process.counts)
        return dict(total)

    def close(self) -> None:
        """Stop the processes. Unread results are dropped."""
        with self._changed:
            self._closed = True
            self._changed.notify_all()
        for process in self._threads:
            process.kill()
        for process, thread in self._threads.items():
            thread.join(END_S)
            process.close()
