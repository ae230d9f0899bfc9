"""One process of a pool, and the socket to it.

Large tensors go from their own memory into the socket, and from there into the memory in which they
stay. The process keeps the weights of its last tasks, so a version travels to it once.
"""

import gc
import os
import pickle
import signal
import socket
import struct
import sys
import warnings
from collections.abc import Callable, Sequence
from concurrent.futures import BrokenExecutor
from contextlib import suppress
from multiprocessing.connection import wait
from time import monotonic
from typing import Any

import numpy as np
import psutil

from flame.config.plug_in_code import load_with_code, pickle_with_code
from flame.core.computations import Request, Worked, weights_of, with_weights
from flame.core.tensor import LARGE, Tensor
from flame.runtime.compute.evaluation_shares import EvaluateShare, attempt_share
from flame.runtime.compute.executors import (
    Finished,
    attempt,
    enter_process,
    fork_server,
    without_main,
)
from flame.runtime.compute.learner import Learner
from flame.system.cores_and_memory import peak_memory
from flame.system.malloc_settings import keep_freed_memory
from flame.system.processes import start_context
from flame.system.tracebacks import describe_error
from flame.system.warning import Notice, heard_by
from flame.user_code.module_values import LostValues

Make = Callable[[], Learner]
END_S = 5.0
IDLE_S = 5.0
"""A fork that uses no CPU for so long waits for a thread that only its parent has."""
_LENGTH = struct.Struct("<Q")


class PoolLacksValues(BrokenExecutor):
    """A new process can't get a value that the script has set in a module."""


class PoolProcess:
    """source: a learner that a fork of this process takes over, or what creates one in a new one.

    patience: seconds that a task may take.
    counts, peak: its cache hits, and the most bytes that it has added to the machine's load.
    loaded: `identity` of its learner.
    """

    def __init__(self, source: Learner | Make, patience: float) -> None:
        self._socket, theirs = socket.socketpair()
        self._socket.settimeout(patience)
        context = start_context(from_server=False) if isinstance(source, Learner) else fork_server()
        # Loading it executes the user's modules, which need the environment first.
        sent = source if isinstance(source, Learner) else pickle_with_code(source)
        self._process = context.Process(target=_serve, args=(sent, theirs, dict(os.environ)))
        with theirs, without_main(), warnings.catch_warnings():
            # The other threads write the run's files, which the fork never touches.
            warnings.filterwarnings("ignore", ".*multi-threaded.*fork", DeprecationWarning)
            self._process.start()
        self._held: dict[str, Tensor] = {}
        self.counts: dict[str, int] = {}
        self.notices: list[Notice] = []
        self.peak, self.loaded, self._is_fork = 0, "", isinstance(source, Learner)

    def run(self, tasks: Sequence[Request]) -> list[Finished]:
        """Raises BrokenExecutor if the process ends, or takes too long."""
        try:
            _send(self._socket, [*map(self._without_held, tasks)])
            if self._is_fork:
                self._wait_while_busy()
            answer = _receive(self._socket)
        except TimeoutError:
            raise BrokenExecutor(
                f"a process of the pool gave no result in {self._socket.gettimeout():g} s; raise"
                " `limits.compute_s`, or use `--pool 0`"
            ) from None
        except EOFError, OSError, psutil.Error:
            raise BrokenExecutor(
                "a process of the pool has ended; if memory ran out, use a smaller `--pool`"
            ) from None
        if isinstance(answer, LostValues):
            raise PoolLacksValues(str(answer))
        if isinstance(answer, str):
            raise BrokenExecutor(f"a process of the pool can't load the task: {answer}")
        finished, self.counts, self.peak, self.loaded, notices = answer
        self.notices += notices
        return list(finished)

    def _wait_while_busy(self) -> None:
        used, until = None, monotonic() + (self._socket.gettimeout() or 0.0)
        while not wait([self._socket], IDLE_S):
            before, used = used, psutil.Process(self._process.pid).cpu_times()
            if used == before:
                raise BrokenExecutor(
                    "the task hangs in a fork, as code with threads of its own may"
                )
            if monotonic() > until:
                raise TimeoutError

    def _without_held(self, task: Request) -> Request:
        held, self._held = self._held, weights_of(task)
        known = [
            n for n, each in self._held.items() if each.nbytes >= LARGE and each is held.get(n)
        ]
        return with_weights(task, self._held | dict.fromkeys(known)) if known else task

    def kill(self) -> None:
        """End it, also in the middle of a task."""
        self._process.kill()
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._process.join(END_S)
        self._socket.close()


def identity(learner: Learner) -> str:
    """Return the digests of data and frozen weights, which all processes must share."""
    facts = getattr(learner, "facts", None)
    return f"{facts.data}+{facts.model}" if facts else ""


def _serve(sent: Learner | bytes, link: socket.socket, environment: dict[str, str]) -> None:
    gc.freeze()  # a collection would copy the pages of a fork, and finalize its parent's objects
    enter_process(environment, end=lambda: os._exit(1))
    # A batch system sends TERM to every process, and the run needs a result to reach a checkpoint.
    signal.signal(signal.SIGTERM, lambda number, frame: None)
    sys.stdout, sys.stderr = sys.__stdout__, sys.__stderr__  # not those of a progress display
    keep_freed_memory(of_any_size=True)  # each assignment allocates the same gradients
    shared, notices = peak_memory(), list[Notice]()
    with suppress(EOFError, ConnectionError), heard_by(notices.append):
        try:
            learner: Learner = sent if isinstance(sent, Learner) else load_with_code(sent)()
        except Exception as error:  # user code may raise anything
            _receive(link)
            _send(link, error if isinstance(error, LostValues) else describe_error(error))
            return
        inherited = learner.counts() if learner is sent else {}
        held: dict[str, Tensor] = {}
        while True:
            finished = []
            for task in _receive(link):
                held = {name: each or held[name] for name, each in weights_of(task).items()}
                finished.append(_answer(learner, with_weights(task, held)))
            counts = {name: n - inherited.get(name, 0) for name, n in learner.counts().items()}
            _send(link, (finished, counts, peak_memory() - shared, identity(learner), notices))
            notices.clear()


def _answer(learner: Learner, task: Request) -> Finished:
    if isinstance(task, EvaluateShare):
        return attempt_share(learner, task)
    finished = attempt(learner, task)
    if isinstance(result := finished.result, Worked):
        for each in (*result.sent.values(), *result.kept.values()):
            _ = each.digest  # in this process, so that the simulation needn't hash it
    return finished


def _send(link: socket.socket, value: Any) -> None:
    lent: list[pickle.PickleBuffer] = []
    body = pickle.dumps(value, 5, buffer_callback=lent.append)
    head = pickle.dumps((body, [each.raw().nbytes for each in lent]))
    link.sendall(_LENGTH.pack(len(head)) + head)
    for each in lent:
        link.sendall(each)


def _receive(link: socket.socket) -> Any:
    [length] = _LENGTH.unpack(_fill(link, memoryview(bytearray(_LENGTH.size))))
    body, sizes = pickle.loads(_fill(link, memoryview(bytearray(length))))
    return pickle.loads(
        body, buffers=[_fill(link, np.empty(size, np.uint8).data) for size in sizes]
    )


def _fill(link: socket.socket, memory: memoryview) -> memoryview:
    filled = 0
    while filled < len(memory):
        if not (count := link.recv_into(memory[filled:])):
            raise EOFError
        filled += count
    return memory
