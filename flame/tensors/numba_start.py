"""Decides when a process loads the loops that numba compiles.

numba costs a process half a second and 125 MB, which a short run never wins back. So a process
computes without it until that has lost about as much time. The bits are the same either way.
"""

from importlib import import_module
from typing import Any

WORTH_NS = 250_000_000
_lost_ns = 0


def loops_if_they_pay(module: str, saved_ns: int) -> Any:
    """Return the module, or None. saved_ns: what its loops would save in the call at hand."""
    global _lost_ns  # noqa: PLW0603
    _lost_ns += saved_ns
    return import_module(module) if _lost_ns > WORTH_NS else None
