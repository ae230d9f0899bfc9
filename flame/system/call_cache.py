"""Keeps what can't change during one call of flame, such as the values of the waiting script."""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, cast

_taken = ContextVar[dict[Hashable, Any] | None]("taken_in_this_call", default=None)


@contextmanager
def one_call() -> Iterator[None]:
    """Let `memoized` keep its results until the outermost such block ends."""
    outer = _taken.get()
    with _taken.set({} if outer is None else outer):
        yield


def memoized[T](key: object, take: Callable[[], T]) -> T:
    """Return what `take` first gave for this key. Outside of `one_call`, it is always called."""
    if (taken := _taken.get()) is None:
        return take()
    if key not in taken:
        taken[key] = take()
    return cast(T, taken[key])
