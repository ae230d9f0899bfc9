"""Lets flame call an algorithm outside its run, without a trace in its settings."""

from collections.abc import Iterator
from contextlib import contextmanager
from copy import deepcopy
from typing import Any

from flame.methods.algorithm import Algorithm
from flame.methods.method import Method


def own_settings(method: Method) -> dict[str, Any]:
    """Return the settings that an algorithm has beside those of `Algorithm`."""
    names = (name for name in type(method).model_fields if name not in Algorithm.model_fields)
    return {name: getattr(method, name) for name in names}


@contextmanager
def scratch_settings(method: Method) -> Iterator[None]:
    """Keep what an algorithm adds to its settings, such as a log, out of the run's condition."""
    settings = own_settings(method) if isinstance(method, Algorithm) else {}
    vars(method).update(deepcopy(settings))
    try:
        yield
    finally:
        vars(method).update(settings)
