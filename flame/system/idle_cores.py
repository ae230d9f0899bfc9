"""Lends the idle cores of a simulation to its arithmetic on long vectors.

A thread lives only during one call, so none is alive when the process forks.
"""

import os
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import ContextVar, copy_context
from threading import Thread
from typing import TypeVar

from flame.system.allocation import usable_cores

T = TypeVar("T")
MOST_CORES = 4
"""More would wait for the memory, and for Python's lock between two blocks."""
_CORES = ContextVar("cores_for_vectors", default=1)


def cores_for_vectors() -> int:
    """Return how many cores a process may use. Ray and joblib grant them by `OMP_NUM_THREADS`."""
    granted = os.environ.get("OMP_NUM_THREADS", "")
    return min(usable_cores(), MOST_CORES, int(granted) if granted.isdecimal() else MOST_CORES)


@contextmanager
def using_cores(count: int) -> Iterator[None]:
    """Let `side_by_side` use so many cores inside. Elsewhere it has one."""
    token = _CORES.set(count)
    try:
        yield
    finally:
        _CORES.reset(token)


def side_by_side(first: Callable[[], T], second: Callable[[], T]) -> tuple[T, T]:
    """Return the results of two independent calls. With several cores, each gets half."""
    if (cores := _CORES.get()) < 2:
        return first(), second()
    other = Future[T]()

    def compute_other() -> None:
        try:
            other.set_result(second())
        except BaseException as error:
            other.set_exception(error)

    with using_cores(cores // 2):
        thread = Thread(target=copy_context().run, args=[compute_other])  # with NumPy's `errstate`
        try:
            thread.start()
        except RuntimeError:  # the system allows no further thread
            return first(), second()
        try:
            return first(), other.result()
        finally:
            thread.join()
