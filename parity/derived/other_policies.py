"""The recorded fields that can't be compared between runs with other types of a policy.

They only name or explain a policy, or are recorded only under some. What the policy decides stands
in other fields, so a plug-in that decides as the built-in rule does makes no difference.
"""

from collections.abc import Iterator
from typing import Any

from pydantic import BaseModel

from parity.derived.changes import conditions_of
from parity.evidence import Pair, Run

FIELDS = {
    "method": "spot ignores_rates",
    "aggregate": "spot ignores_rates",
    "rate": "rate_policy parts gated utility",
    "select": "policy scores percentile utility accuracy",
    "commit": "n_eff threshold",
}
"""By the setting whose policy they are about."""


def incomparable_fields(pair: Pair) -> frozenset[str]:
    """Return those of the policies in which the runs differ; none for runs of one condition."""
    others = (name for name in FIELDS if _policies(pair.real, name) != _policies(pair.sim, name))
    return frozenset(field for name in others for field in FIELDS[name].split())


def _policies(run: Run, setting: str) -> set[tuple[str, ...]]:
    return {(*_types(getattr(each, setting)),) for each in run.derived(conditions_of).values()}


def _types(value: Any) -> Iterator[str]:
    """Yield the type of a policy, and those of the policies inside it."""
    if isinstance(value, BaseModel):
        yield getattr(value, "type", "")
        value = tuple(vars(value).values())
    for part in value if isinstance(value, tuple) else ():
        yield from _types(part)
