"""Lets a job tell its executor that it waits for a GPU, so that others can begin meanwhile."""

from collections.abc import Callable
from contextvars import ContextVar

PAUSE: ContextVar[Callable[[], object] | None] = ContextVar("pause", default=None)
"""Returns when it is this job's turn again. Other requests may have used the task by then.

It is None where jobs run one at a time.
"""
