"""What others may be told of a run: no value of the user's, and of an error only its type."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from flame.errors import public_reason

IS_FOR_OTHERS = ContextVar("is_for_others", default=False)


@contextmanager
def for_others() -> Iterator[None]:
    """Let what is worded inside name values and errors, but never show them."""
    with IS_FOR_OTHERS.set(True):
        yield


def shown_reason(verdict: str, reason: str) -> str:
    """Return the whole reason, unless this is inside `for_others`."""
    return public_reason(verdict, reason) if IS_FOR_OTHERS.get() else reason
