"""Finds conditions that would run another experiment than the one that they describe."""

from flame.config.baselines import shipped_baselines
from flame.config.condition import Condition
from flame.config.fleet.device_files import read_hardware
from flame.config.fleet.system_model import is_only_a_rule
from flame.config.fleet.wan import Wan
from flame.config.rounds import all_stay
from flame.errors import ConfigError
from flame.policies.class_ancestry import acting_type

PLAIN_ROUNDS = "sync", "keep", "static"
"""In other loops, a client that is still busy may leave its turn to the next one."""


def check_meant(condition: Condition) -> None:
    """Raise ConfigError for the first. A stored run may be any of them, and still opens."""
    _check_method(condition)
    _check_all_train(condition)
    _check_transfers(condition)


def _check_method(condition: Condition) -> None:
    is_chosen = "method" in condition.model_fields_set or condition.baseline in shipped_baselines()
    if ":" in condition.task.type and not is_chosen:
        raise ConfigError(
            "no `method` is given, so your task would be trained with forward gradients",
            "name a baseline or a method, such as `method: fedavg` or `method: forward_gradient`",
        )


def _check_all_train(condition: Condition) -> None:
    clients, slots = condition.clients, condition.start.concurrency
    is_plain = (condition.loop, condition.stragglers, acting_type(condition.sizes)) == PLAIN_ROUNDS
    takes_the_same = is_plain and not condition.method.pools_samples
    if (
        acting_type(condition.select) == "all"
        and slots < clients
        and takes_the_same
        and all_stay(condition)
    ):
        raise ConfigError(
            f"`select: all` takes clients in the order of their names, so only the first {slots}"
            f" of {clients} would train",
            "give `select: random`, or remove `clients_per_round` and `concurrency`",
        )


def _check_transfers(condition: Condition) -> None:
    may_set_links = condition.system_model and not is_only_a_rule(condition.system_model)
    is_chosen = "network" in condition.model_fields_set or may_set_links
    if condition.hardware and not is_chosen and condition.network == Wan():
        try:
            groups = read_hardware(condition.hardware)
        except ConfigError:  # another check reports the file
            return
        devices = (device for group in groups for device in group)
        lacking = next((device.name for device in devices if device.link is None), None)
        raise ConfigError(
            f"`hardware` has no link{f' for `{lacking}`' if lacking else ''}, so transfers would"
            " take no time and no energy",
            "give `network`, such as `{down_mbit: 20, up_mbit: 5}`, or put such a `link` into the"
            " device's file; `network: {}` makes transfers free",
        )
