"""Free runs: real runs without modelled delays, in which updates count as they arrive."""

from typing import Any

from flame.config.condition import Condition
from flame.config.fleet.online_rule import RULE
from flame.config.fleet.system_model import has_online_rule
from flame.config.fleet.wan import Wan
from flame.config.layers import Patch
from flame.errors import ConfigError

INSTANT_S = 1e-6
"""The delay of a unit of work. With 0, the clock of a simulation would stand still."""

FREE: dict[str, Any] = {
    "commit_order": "arrival",
    "pacing": "relative",
    "delays": {"values": [INSTANT_S], "factor": 1.0, "reuse": False},
    "speed_variation": None,
    "system_model": None,
    "network": Wan().model_dump(),
    "hardware": None,
    "eval": {"seconds": 0.0, "blocks": False},
}
"""What a free run sets. Absences and planned faults stay: they aren't the speed of the testbed."""


def is_free(condition: Condition) -> bool:
    """Whether a condition models no delays, so that simulating it by itself predicts nothing."""
    delays = condition.delays
    is_instant = delays.values is not None and max(delays.values) / delays.factor <= INSTANT_S
    is_modelled = condition.hardware or condition.system_model
    return condition.tier == "fidelity" and is_instant and not is_modelled


def free_patches(flag: str, but: str = "") -> list[Patch]:
    """Return the changes that make the runs of an experiment free ones.

    flag: what asked for them. but: a setting to leave as it is.
    """
    return [Patch((name,), value, flag) for name, value in FREE.items() if name != but]


def check_no_rule(*conditions: Condition) -> None:
    """Raise ConfigError if a free run would lose the rule that says who is online."""
    if any(has_online_rule(condition.system_model) for condition in conditions):
        raise ConfigError(
            f"a free run has no `system_model`, so it would lack {RULE}",
            "run it with its delays, or give the absences as an `availability.trace`",
        )


def freed(condition: Condition) -> Condition:
    """Return the condition of a free run. Raises ConfigError if its method needs delays."""
    check_method(condition)
    check_no_rule(condition)
    evaluation = condition.eval.model_copy(update=FREE["eval"])
    fields = {name: getattr(condition, name) for name in Condition.model_fields}
    fields |= FREE | {"eval": evaluation}
    return Condition(**fields)


def check_method(condition: Condition) -> None:
    """Raise ConfigError for a method that would fill its time with millions of instant steps."""
    method = condition.method
    if method.units(1, INSTANT_S) != method.units(1, 1.0):
        raise ConfigError(
            f"`method: {method.type}` takes as many steps as the modelled device has time for, but"
            " a free run models no device",
            "give it a number of `steps` or `epochs`",
        )
