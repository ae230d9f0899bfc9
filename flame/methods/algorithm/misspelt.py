"""Finds functions of a user's algorithm that flame never calls, because their names are wrong."""

from collections.abc import Callable
from difflib import get_close_matches
from inspect import signature
from typing import Any

from flame.methods.algorithm import FUNCTIONS, Algorithm, Scheduler
from flame.methods.algorithm.reach import reach_of
from flame.methods.algorithm.watch import Lost, report


def report_misspelt(algorithm: Algorithm) -> None:
    """Warn of a function that nothing mentions, and that looks like one that the class lacks."""
    reach = reach_of(type(algorithm))
    lacking = [hook for hook in FUNCTIONS if hook not in reach.methods]
    for name, function in reach.methods.items():
        if name in FUNCTIONS or name in reach.names or name.startswith("_"):
            continue
        if name == "schedule":
            if not isinstance(algorithm, Scheduler):
                remedy = "derive the class from `flame.Scheduler`"
                report(algorithm, name, Lost("is never called by flame", remedy))
            continue
        alike = get_close_matches(name, lacking, cutoff=0.8) or [
            hook for hook in lacking if _arguments(getattr(Algorithm, hook)) == _arguments(function)
        ]
        if alike:
            remedy = f"did you mean `{'` or `'.join(alike)}`? Its default runs"
            report(algorithm, name, Lost("is never called by flame", remedy))


def _arguments(function: Callable[..., Any]) -> list[str]:
    return [*signature(function).parameters]
