"""Finds the user's lines for a refusal. It follows them, so no run that goes ahead imports this."""

from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from flame.runtime.call_log import CallLog
from parity.explainer.first_call import first_call


def differing_lines(compute: Callable[[], object]) -> list[str]:
    """Compute twice more, and return the lines at which the two calls part."""
    with TemporaryDirectory() as first, TemporaryDirectory() as second:
        for folder in (first, second):
            with CallLog(Path(folder), 0).following():
                compute()
        return first_call(Path(first), Path(second), ("one call", "the next"))[1:]
