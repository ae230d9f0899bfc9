"""Threads for work that releases the interpreter lock, as NumPy does on long arrays.

A process has one thread for each core that it may use. Whoever needs a result that no thread has
begun computes it. So nobody waits in a queue.
"""

import os
import sys
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import cache

from flame.system.cores_and_memory import CORES, usable_cores


def thread_count() -> int:
    """Return how many calls can run at once."""
    return _count((os.getpid(), os.environ.get(CORES)))


@cache
def _count(process: tuple[int, str | None]) -> int:
    """The limits are read from files, so only once for a process and a value of the variable."""
    return usable_cores()


@cache
def _threads(process: int, count: int) -> ThreadPoolExecutor:
    """A fork has none of its parent's threads, so it gets its own."""
    return ThreadPoolExecutor(count, "flame")


def _flushes_denormals() -> bool:
    """`torch.set_flush_denormal` holds for one thread, so others would compute other bits."""
    return not sys.float_info.min / 2


class Background[T]:
    """A call that runs beside the caller if there are cores, and else when its result is read."""

    def __init__(self, function: Callable[[], T]) -> None:
        self._function, self._process = function, os.getpid()
        self._future: Future[T] | None = None
        if (count := thread_count()) > 1 and not _flushes_denormals():
            with suppress(RuntimeError):  # the main thread has ended, and the threads with it
                # The context has NumPy's handling of overflows.
                self._future = _threads(self._process, count).submit(copy_context().run, function)

    def cancel(self) -> bool:
        """Keep the threads from beginning the call. Returns whether none has."""
        return self._future is None or self._process != os.getpid() or self._future.cancel()

    def result(self) -> T:
        """Return what the call returns, or raise what it raises. Ask only once."""
        if self.cancel():
            return self._function()
        assert self._future is not None
        return self._future.result()
