"""The `Place` of this host: each run has a process of its own, with its cores and its GPU.

Without fork, a new process takes seconds to import torch. There, one whose run has left nothing
behind (`leftovers`) waits for the next job. If it can't load that, a new process gets the job.
"""

import gc
import os
import sys
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from enum import Enum, auto
from functools import partial
from importlib import import_module
from itertools import count, cycle, islice
from multiprocessing.process import BaseProcess
from multiprocessing.util import Finalize
from queue import Empty, SimpleQueue
from threading import RLock, Thread
from types import ModuleType
from typing import Any, NamedTuple

from flame.config.plug_in_code import load_with_code, pickle_with_code
from flame.launch.progress_ui import Ui
from flame.runtime.compute.executors import (
    enter_process,
    fork_server,
    preloaded_modules,
    without_main,
)
from flame.runtime.compute.pool_process import END_S
from flame.runtime.compute.task_setting import device_for
from flame.study.run_queue import KILLED, End, NotBegun, QueuedRun, Relay, UiCall, describe_failure
from flame.system.cores_and_memory import CORES, usable_cores
from flame.system.processes import PipeEnd, block_ctrl_c, signal_self
from flame.tasks.tensor_reuse_check import SEEN
from flame.tasks.torch_mode import chosen_precision
from flame.user_code.code_copy import Code, keep_running
from flame.user_code.module_search import is_users
from flame.user_code.module_values import LostValues

MakeUi = Callable[[Callable[[UiCall], None]], Ui]
"""Makes the `Ui` of a run, given what sends a report to the launcher."""
IDLE_S = 30.0
"""How long a process waits for another job."""
_STARTING = RLock()


class _Notice(Enum):
    """What goes through a pipe besides jobs, reports and ends."""

    STOP = auto()
    LOADED = auto()
    STAYS = auto()


def shares_of_cores(cores: int, at_once: int, runs: int) -> Iterator[int]:
    """Yield the cores of each run. The last runs share all of them, so that none stays idle."""
    for begun in count(0, at_once):
        together = runs - begun if 0 < runs - begun < at_once else at_once
        yield from [max(1, cores // together)] * at_once


class Processes:
    """relay: passes on what the runs show. gpus: are dealt to the runs in turn.

    runs: how many will be started, if that is known.
    """

    def __init__(
        self, at_once: int, relay: MakeUi = Relay, gpus: Sequence[str] = (), runs: int = 0
    ) -> None:
        self.at_once, self._relay = at_once, relay
        self._free_gpus = deque(islice(cycle(gpus), at_once))
        self._cores = shares_of_cores(usable_cores(), at_once, runs)
        self._idle = defaultdict[str, list[_Child]](list)  # by device, whose memory they hold

    def start(self, job: QueuedRun) -> "_Process":
        with _STARTING, ExitStack() as taken:
            cores = next(self._cores)
            if self._free_gpus and device_for(job.condition, job.world.device) != "cpu":
                gpu = self._free_gpus.popleft()
                taken.callback(self._free_gpus.append, gpu)
                # A pool would take the memory that is meant for the other runs.
                job = replace(job, world=job.world.model_copy(update={"device": gpu, "pool": 0}))
            # Loading a job executes the user's modules, which need the environment, and may fail.
            order = _Order(pickle_with_code(job), {**os.environ, CORES: str(cores)})
            process = _Process(order, self._relay, self._idle[job.world.device])
            process.taken = taken.pop_all()
        process.send_order()  # this may wait for the process's imports, so others start meanwhile
        return process


class _Order(NamedTuple):
    job: bytes
    environment: dict[str, str]


class _Child:
    """A process and the pipe to it. It is killed when it is dropped, or when Python exits."""

    def __init__(self, relay: MakeUi) -> None:
        with _STARTING, without_main():
            context = fork_server()
            self.pipe, theirs = context.Pipe()
            libraries = preloaded_modules() if context.get_start_method() == "spawn" else None
            self.process = context.Process(target=_main, args=(relay, theirs, libraries))
            with theirs:
                self.process.start()
        self.kill = Finalize(self, _kill, (self.process, self.pipe), exitpriority=0)


def _kill(process: BaseProcess, pipe: PipeEnd) -> None:
    process.kill()
    process.join(END_S)
    pipe.close()


def _send(pipe: PipeEnd, message: object) -> None:
    with suppress(OSError):  # the other process has ended, which the next read shows
        pipe.send(message)


class _Process:
    """taken: gives its GPU back."""

    def __init__(self, order: _Order, relay: MakeUi, idle: list[_Child]) -> None:
        self.taken = ExitStack()
        self._order, self._relay, self._idle = order, relay, idle
        self._is_stopped, self._may_retry = False, bool(idle)
        self._stays = self._has_ended = False
        self._child = idle.pop() if self._may_retry else _Child(relay)

    def send_order(self) -> None:
        _send(self._child.pipe, self._order)

    def receive(self, seconds: float) -> UiCall | End | None:
        pipe = self._child.pipe
        message: UiCall | End | LostValues | _Notice | None
        try:
            message = pipe.recv() if pipe.poll(seconds) else None
        except EOFError, OSError:
            if self._is_stopped:  # a run that has begun ends in order
                raise NotBegun from None
            message = f"{KILLED}; if memory ran out, use `--pool 0`, or fewer `--jobs` in a sweep"
        if isinstance(message, _Notice):
            self._may_retry, self._stays = False, message is _Notice.STAYS
            return None
        is_last = isinstance(message, End | LostValues)
        if is_last and self._may_retry and not self._is_stopped:
            self._child, self._may_retry = _Child(self._relay), False
            self.send_order()
            return None
        self._has_ended = is_last
        if self._has_ended and not self._stays:
            self._child.process.join(END_S)
        if isinstance(message, LostValues):
            raise message
        return message

    def stop(self) -> None:
        self._is_stopped = True
        _send(self._child.pipe, _Notice.STOP)

    def close(self) -> None:
        if self._stays and self._has_ended and not self._is_stopped:
            self._idle.append(self._child)
        else:
            self._child.kill()
        self.taken.close()


# ---- in the process of a run


def _main(relay: MakeUi, pipe: PipeEnd, libraries: list[str] | None) -> None:
    """libraries: those that a fork would have found loaded; None in a fork, which makes one run."""
    block_ctrl_c()  # the launcher passes it on, so a real run would count it twice
    order: _Order = pipe.recv()
    enter_process(order.environment)
    orders, send = SimpleQueue[_Order](), partial(_send, pipe)
    Thread(target=_listen, args=(pipe, orders), daemon=True).start()
    for name in libraries or ():
        import_module(name)
    with suppress(Empty):
        while _carry_out(order.job, relay, send, None if libraries is None else Leftovers()):
            order = orders.get(timeout=IDLE_S)
            os.environ.clear()
            os.environ.update(order.environment)


def _listen(pipe: PipeEnd, orders: SimpleQueue[_Order]) -> None:
    with suppress(EOFError, OSError):
        while (message := pipe.recv()) is not _Notice.STOP:
            orders.put(message)
        signal_self()


def _carry_out(
    pickled: bytes, relay: MakeUi, send: Callable[[object], None], leftovers: Leftovers | None
) -> bool:
    """Make a run, and send its end. Returns whether this process can make another."""
    try:
        job = load_with_code(pickled)
        if leftovers:
            leftovers.watch_imports()
        send(_Notice.LOADED)
        end = job.run(relay(send))
        if stays := bool(leftovers and end.verdict != "CRASH" and leftovers.clear()):
            send(_Notice.STAYS)
        send(end)
        return stays
    except LostValues as lost:
        send(lost)
    except Exception as error:  # the other runs go on
        send(describe_failure(error))
    return False


# ---- Clears a process for its next run, where a new one would have to import torch again.
#
# The user's modules are forgotten, so the next run executes them anew. Libraries can't be, so they
# are compared: torch's switches and global hooks, and the public names of `WATCHED` and of each
# library that a user's module has imported as a whole. If one differs, the process isn't used
# again. Nor is it if a trained tensor has outlived its run. Other state deep in a library isn't
# seen.


WATCHED = ("builtins", "numpy", "torch", "torch.nn", "torch.nn.functional")
CHANGED_BY_ANY_RUN = ("flame", "sys", "tempfile", "torch.optim", "warnings")


class Leftovers:
    """Create it before a job is loaded, since an import may patch a library too."""

    def __init__(self) -> None:
        self._imported, self._switches = {*sys.modules}, _switches()
        self._trained = {*SEEN}
        self._libraries = {name: _contents(name) for name in WATCHED if name in sys.modules}

    def watch_imports(self) -> None:
        """Call this when the job is loaded."""
        own = self._users_modules()
        values = (value for name in own for value in vars(sys.modules[name]).values())
        names = {value.__name__ for value in values if isinstance(value, ModuleType)}
        for name in names.intersection(sys.modules).difference(own, CHANGED_BY_ANY_RUN):
            self._libraries.setdefault(name, _contents(name))

    def clear(self) -> bool:
        """Forget the run's code. Returns whether the process is fit for another run."""
        keep_running(Code())
        for name in self._users_modules():
            del sys.modules[name]
        gc.collect()  # the modules may hold a data set
        if SEEN - self._trained:
            return False
        return self._switches == _switches() and all(
            _is_unchanged(before, _contents(name)) for name, before in self._libraries.items()
        )

    def _users_modules(self) -> list[str]:
        return [name for name in sys.modules.keys() - self._imported if is_users(name)]


def _switches() -> list[object]:
    if (torch := sys.modules.get("torch")) is None:
        return [os.getcwd()]
    owners = map(sys.modules.__getitem__, ("torch.nn.modules.module", "torch.optim.optimizer"))
    hooks = [value for each in owners for name, value in vars(each).items() if "_hooks" in name]
    return [
        os.getcwd(),
        torch.get_default_dtype(),
        torch.get_default_device(),
        torch.is_grad_enabled(),
        torch.are_deterministic_algorithms_enabled(),
        torch.backends.mkldnn.enabled,
        chosen_precision(),
        [len(each) for each in hooks if isinstance(each, dict)],
    ]


def _contents(library: str) -> dict[str, list[Any]]:
    """Return each public value with its parts. They are kept alive, so their ids stay theirs."""
    values = [*vars(sys.modules[library]).items()]
    return {
        name: [value, *_parts(value)]
        for name, value in values
        if not name.startswith("_") and not issubclass(type(value), ModuleType)
    }


def _parts(value: Any) -> list[Any]:
    if issubclass(type(value), type):
        return [*filter(callable, vars(value).values())]
    if issubclass(type(value), dict):
        return [*value, *value.values()]
    return [*value] if issubclass(type(value), list | set) else []


def _is_unchanged(before: dict[str, list[Any]], after: dict[str, list[Any]]) -> bool:
    return before.keys() == after.keys() and all(
        [*map(id, before[name])] == [*map(id, after[name])] for name in before
    )
