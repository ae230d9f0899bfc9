"""What others may be told of a run: no value of the user's, and of an error only its type.

An error may quote any value, such as an address with its password, or a sample.
"""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

IS_FOR_OTHERS = ContextVar("is_for_others", default=False)
LEFT_OUT = "the error is in the run's folder"
_TYPE = re.compile(r"\b[A-Z]\w*(Error|Exception)(?=[:;] )")


@contextmanager
def for_others() -> Iterator[None]:
    """Let what is worded inside name values and errors, but never show them."""
    with IS_FOR_OTHERS.set(True):
        yield


def type_of(error: str) -> str:
    """Return what others get of an error. A text that this has returned stays as it is."""
    return f"{kind[0]}; {LEFT_OUT}" if (kind := _TYPE.search(error)) else LEFT_OUT


def public_reason(verdict: str, reason: str) -> str:
    """Return why a run has ended, in words that anyone may read."""
    return type_of(reason) if verdict == "CRASH" else reason


def shown_reason(verdict: str, reason: str) -> str:
    """Return the whole reason, unless this is inside `for_others`."""
    return public_reason(verdict, reason) if IS_FOR_OTHERS.get() else reason
