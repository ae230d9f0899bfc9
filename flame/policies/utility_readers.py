"""Finds the policies whose decisions may depend on Oort's utility."""

from collections.abc import Iterable
from typing import Any

from flame.policies.plugins import is_external
from flame.policies.rate import Felix, GradAware
from flame.policies.select.oort import Scored
from flame.policies.select.oracle import Oracle


def possible_readers(phases: Iterable[Any]) -> list[object]:
    """Return the selectors and rates of these conditions that may read it. Any of a user's may."""
    policies: list[object] = [each for phase in phases for each in (phase.select, phase.rate)]
    policies += [each.base for each in policies if isinstance(each, GradAware)]
    return [
        each for each in policies if isinstance(each, Scored | Oracle | Felix) or is_external(each)
    ]
