"""Policies: selection, rates, commit rules, server optimizers and other choices, one per file.

A policy is an immutable configuration with pure functions. If it remembers something, it takes its
state as an argument and returns the next one, so the server keeps all state.
"""

from flame.core.progress import Progress

__all__ = ["Progress"]
