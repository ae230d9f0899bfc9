"""Chooses the processes of a simulation (`World.pool`). No choice changes a bit.

A fork of the simulation starts at once, and shares its data and frozen weights. `auto` uses it
where that is safe. Any other process loads the task again, so `auto` starts those only once it has
computed for as long as that takes: a short run never pays for them. If its processes fail, it goes
on without them.

A GPU waits while its process draws probes or reads samples, so `auto` lets several share it.
It starts up to four for each GPU of the first one's model, within three quarters of its free
memory. A single GPU gets none if its jobs overlap in this process, since processes only take turns
on it. Work of less than about 4 ms gets no pool. A fork needs Linux, no GPU, a built-in method,
data in memory and one thread. Other processes share only frozen weights above 64 MiB.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from concurrent.futures import BrokenExecutor
from functools import partial
from pathlib import Path

from flame.config.condition import Condition
from flame.config.rounds import cancels_work
from flame.config.world import World
from flame.core.computations import Combine, Request, Work
from flame.methods.algorithm import Algorithm
from flame.methods.method import Method
from flame.runtime.compute.concurrent_gpu_jobs import in_this_process
from flame.runtime.compute.executors import Executor, Finished, Inline, Ticket, TimedTicket
from flame.runtime.compute.host import processor
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import opener_for
from flame.runtime.compute.pool import AHEAD_BYTES, Pool, Trial
from flame.runtime.compute.pool_process import Make, PoolLacksValues
from flame.runtime.compute.task_setting import device_for
from flame.system.cores_and_memory import available_memory, peak_memory, usable_cores
from flame.system.processes import CAN_FORK
from flame.system.warning import inform
from flame.tasks.device import free, gpus, list_devices, peak, release
from flame.tasks.torch_mode import OUT_OF_MEMORY

START_S = 5.0
"""About how long a new process takes to import torch."""
TASK_S, BYTE_S = 0.004, 1e-9
"""Work gains from another process if it takes longer than this, for a task and a byte of theta."""
COPIES = 8
"""Copies of theta that training is assumed to need, until that is measured."""
SAMPLE = 8
"""So many short pieces of work in a row end a pool."""
MOST_PER_GPU = 4
"""Processes of an automatic pool that share a GPU."""


def is_worth_sending(seconds: float, nbytes: int) -> bool:
    """Whether work on a model of that size is done sooner by several processes."""
    return seconds > TASK_S + BYTE_S * nbytes


def most_processes(condition: Condition, cores: int) -> int:
    """Return how many processes the cores and the assignments in flight can keep busy."""
    slots = max(each.concurrency for each in condition.possible_sizes)
    return max(1, min(cores // condition.threads, slots, condition.clients))


def gpu_places(free_bytes: Mapping[str, int], needed: int) -> list[str]:
    """Return a GPU for each process that has room. They take the GPUs in turn."""
    return [
        device
        for count in range(1, MOST_PER_GPU + 1)
        for device, room in free_bytes.items()
        if count * needed <= room * 3 // 4
    ]


def can_fork(condition: Condition, learner: Learner) -> bool:
    """Whether a fork can go on with this learner.

    It can't use the threads of OpenMP or of a GPU, and would share the position in any file that a
    user's dataset or client has open.
    """
    if not CAN_FORK or not learner.task.forks or condition.threads > 1:
        return False
    return runs_own_code(condition.method) and learner.facts.device == "cpu" and not gpus()


def runs_own_code(method: Method) -> bool:
    """Whether `work` is flame's, and doesn't call a user's client."""
    module = type(method).work.__module__
    return module.startswith("flame.methods.") and module != "flame.methods.flower"


def local_executor(condition: Condition, world: World, learner: Learner, shared: Path) -> Executor:
    """Return what computes on this machine. shared: a folder for what its processes share."""
    if world.pool == 0 or not learner.task.is_repeatable:
        return in_this_process(learner)
    executor = _with_processes(condition, world, learner, shared)
    return combining_here(executor, condition, learner)


def combining_here(executor: Executor, condition: Condition, learner: Learner) -> Executor:
    """Return an executor that sends no replies of an algorithm to other processes."""
    return CombinesHere(executor, learner) if isinstance(condition.method, Algorithm) else executor


class CombinesHere:
    """Keeps the server's step in this process. All waits for it, and its replies are here."""

    def __init__(self, others: Executor, learner: Learner) -> None:
        self._others, self._inline = others, Inline(learner)

    def submit(self, task: Request) -> Ticket:
        return (self._inline if isinstance(task, Combine) else self._others).submit(task)

    def counts(self) -> dict[str, int]:
        return self._others.counts()

    def close(self) -> None:
        self._others.close()


def _with_processes(condition: Condition, world: World, learner: Learner, shared: Path) -> Executor:
    asked = list_devices(device_for(condition, world.device))
    devices = [each for each in asked if processor(each) == processor(asked[0])]  # equal bits

    def source(number: int) -> Learner | Make:
        if world.pool == "auto" and can_fork(condition, learner):
            return learner
        make = opener_for(condition, world, learner.facts.work)
        return partial(make, device=devices[number % len(devices)], shared=shared)

    def find_room() -> int:
        """Deal the GPUs by their memory, now that this process has shown what the work needs."""
        if len(devices) == 1 and learner.task.jobs_at_once() > 1:
            return 0
        needed = peak(learner.facts.device)
        release(learner.facts.device)
        places = gpu_places({device: free(device) for device in devices}, needed)
        devices[:] = places or devices
        return len(places)

    longest_first, reuses = _longest_first(condition, learner), condition.method.reuses_gradients
    pool = Pool(learner, 0, condition.limits.compute_s, longest_first, reuses)
    if world.pool != "auto":
        release(learner.facts.device)
        try:
            pool.grow([*map(source, range(world.pool))])
        except PoolLacksValues as error:
            inform(f"the run stays in one process: {error}")
            return in_this_process(learner)
        return pool
    most = most_processes(condition, usable_cores())
    if most < 2:
        return in_this_process(learner)
    return Automatic(learner, pool, source, most, None if devices == ["cpu"] else find_room)


def _longest_first(condition: Condition, learner: Learner) -> Callable[[Work], float] | None:
    nbytes = condition.concurrency * learner.facts.init["theta"].nbytes
    waits_for_all = condition.loop == "sync" and condition.buffer_size >= condition.concurrency
    if cancels_work(condition):  # the longest work is the most likely to be dropped
        return None
    return learner.units if waits_for_all and nbytes <= AHEAD_BYTES else None


class _Open(TimedTicket):
    """A task that may still move to another executor."""

    def __init__(self, owner: "Automatic", task: Request) -> None:
        self._owner, self.task = owner, task
        self.ticket: Ticket | None = None

    def wait(self) -> Finished:
        return self._owner.finish(self)

    def withdraw(self) -> bool:
        self._owner.forget(self)
        if isinstance(self.ticket, TimedTicket):
            self.ticket.withdraw()
        return True


class Automatic:
    """Computes here or in up to `most` processes, whichever the measured work makes faster.

    pool: an empty one. source: returns what its process with a number starts from.
    gpu_room: returns how many processes fit on the GPUs; None on the CPU.
    """

    def __init__(
        self,
        learner: Learner,
        pool: Pool,
        source: Callable[[int], Learner | Make],
        most: int,
        gpu_room: Callable[[], int] | None = None,
    ) -> None:
        self._inline = in_this_process(learner)
        self._pool, self._source, self._most = pool, source, most
        self._active: Executor = self._inline
        self._nbytes = learner.facts.init["theta"].nbytes
        self._forks = source(0) is learner
        self._until_start_s = 0.0 if self._forks else START_S + learner.opening_s
        self._open: dict[_Open, None] = {}
        self._new: list[_Open] = []
        self._tasks = self._short = self._works = 0
        self._work_s = 0.0
        self._gpu_room = gpu_room
        self._trial: Trial | None = None

    def submit(self, task: Request) -> Ticket:
        self._tasks += 1
        if self._most < 2:
            return self._inline.submit(task)
        self._new.append(each := _Open(self, task))
        self._open[each] = None
        return each

    def finish(self, needed: _Open) -> Finished:
        try:
            return self._finish(needed)
        except (BrokenExecutor, OSError, EOFError) as error:
            inform(f"the run goes on in one process: {error}")
            self._end_pool()
            return self._finish(needed)

    def forget(self, unneeded: _Open) -> None:
        self._open.pop(unneeded, None)

    def _finish(self, needed: _Open) -> Finished:
        if self._until_start_s <= 0 and self._most > len(self._pool.processes):
            self._grow()
        for each in filter(self._open.__contains__, self._new):
            each.ticket = self._active.submit(each.task)
            if isinstance(each.ticket, TimedTicket):
                each.ticket.due = each.due
        self._new = []
        assert needed.ticket is not None
        finished = needed.ticket.wait()
        if self._active is self._pool and OUT_OF_MEMORY in (finished.error or ""):
            raise BrokenExecutor("a GPU has too little memory for the processes of the pool")
        self._open.pop(needed, None)
        if isinstance(needed.task, Work):
            if self._active is self._inline and self._most:
                self._trial = (needed.task, finished)
            self._note(finished.seconds)
        return finished

    def _grow(self) -> None:
        """Begin with two processes, and add the others when their memory is known."""
        running = self._pool.processes
        if running and "work" not in self._pool.seconds:
            return
        if self._gpu_room is not None and not running:
            self._most = min(self._most, self._gpu_room())
        guess = peak_memory() + COPIES * self._nbytes
        each = max((process.peak for process in running), default=guess)
        room = (available_memory() - AHEAD_BYTES) * 3 // 4 // max(each, 1)
        count = min(self._most if running or not self._forks else 2, len(running) + max(room, 0))
        if running or count < 2:
            self._most = count if count > 1 else 0
        if count > 1:
            self._pool.grow([*map(self._source, range(len(running), count))], self._trial)
            self._move_to(self._pool)

    def _note(self, seconds: float) -> None:
        self._works, self._work_s = self._works + 1, self._work_s + seconds
        # Many short pieces that reuse a gradient may lie between the long ones that compute it.
        typical_s = self._work_s / self._works if self._pool.reuses_gradients else seconds
        if is_worth_sending(typical_s, self._nbytes):
            self._short, self._until_start_s = 0, self._until_start_s - seconds
            return
        self._short += 1
        if self._short == SAMPLE and self._most:
            self._end_pool()

    def _end_pool(self) -> None:
        self._most = 0
        self._pool.close()
        self._move_to(self._inline)

    def _move_to(self, executor: Executor) -> None:
        if executor is not self._active:
            self._inline.close()
            self._trial = None
            self._active, self._new = executor, [*self._open]

    def counts(self) -> dict[str, int]:
        total = Counter(self._inline.counts())
        total.update(self._pool.counts())
        used = {"processes": len(self._pool.processes)} if self._active is self._pool else {}
        return {**total, "tasks": self._tasks, **used}

    def close(self) -> None:
        self._inline.close()
        self._pool.close()
