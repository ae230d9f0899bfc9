"""The name of a run that has no baseline: its method, and what else makes it another algorithm."""

from typing import Any

from flame.config.layers import METHOD_NAMES
from flame.policies.plugins import is_external
from flame.policies.policy import Policy, name_of

USUAL_NAMES = {stored: usual for usual, stored in METHOD_NAMES.items()}
PLAIN = ("sync", "all", "random", "constant", "mean", "sgd", "full")
"""Choices that a name doesn't mention."""


def algorithm_name(condition: Any) -> str:
    """Return a name such as `scaffold`, `fedavg+median`, or that of a user's class.

    Numbers, such as a learning rate, are no part of it.
    """
    method = condition.method
    # A stored run must have the same name, and readers don't load a user's class.
    own = {} if is_external(method) else method.defaults
    choices = {
        "loop": condition.loop,
        "select": condition.select,
        "rate": condition.rate,
        "aggregate": condition.aggregate,
        "server_opt": condition.server_opt,
        "up": condition.payload.up,
    }
    if is_external(method) and condition.refill == "at_arrival":  # as a scheduler has it
        del choices["loop"]
    more = [
        _short(choice)
        for field, choice in choices.items()
        if _short(choice) not in (*PLAIN, _short(own.get(field, "")))
    ]
    if condition.fine_tunes_all:
        more.append("fine_tune")
    name = _short(method)
    return "+".join(dict.fromkeys([USUAL_NAMES.get(name, name), *more]))


def _short(choice: Policy | str) -> str:
    """Return the type of a policy, without the module of a user's class."""
    name = choice if isinstance(choice, str) else name_of(choice)
    return name.rpartition(":")[2].rpartition(".")[2]
