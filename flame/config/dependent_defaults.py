"""Defaults that follow settings which a condition declares after them.

They stay out of `model_fields_set`, so checks can still tell what the user has written. One that
can't change a run keeps its plain value, and so a stored run stays valid.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from flame.config.fleet.device_files import read_hardware
from flame.config.fleet.system_model import is_only_a_rule
from flame.config.fleet.wan import Wan
from flame.errors import ConfigError
from flame.hardware.device_assignment import DeviceFleet, HardwareEntry
from flame.methods import LocalSgd
from flame.methods.algorithm import Scheduler
from flame.policies.aggregate.clip import ClipEach
from flame.policies.class_ancestry import acting_type
from flame.policies.commit import Cap, Variance
from flame.policies.select import All, CohortRule, Random, WithReplacement
from flame.policies.setting_aliases import defaults_of

GATE, CAP = (Variance(threshold=0.1),), Cap(max=60)
"""The default `commit` of forward gradients. Without the cap, a bin might never end."""


def following_defaults(condition: Any) -> dict[str, Any]:
    """Return the values that unwritten settings take in place of their plain defaults."""
    defaults = dict(_sizes(condition))
    if condition.commit == GATE and not gets_no_cap(condition):
        defaults["commit"] = (*GATE, CAP)
    if condition.availability.trace != "syn_0":
        defaults["awareness"] = "oracular"
    if (
        condition.hardware
        and (not condition.system_model or is_only_a_rule(condition.system_model))
        and "network" not in condition.model_fields_set
    ):
        defaults["network"] = usual_network(condition.hardware, condition.clients)
    unwritten = {name: defaults[name] for name in defaults.keys() - condition.model_fields_set}
    method = condition.method
    is_drawn_again = isinstance(condition.select, WithReplacement)
    if is_drawn_again and weighs_drawn_by_size(condition) and isinstance(method, LocalSgd):
        shares = {} if "shares" in method.model_fields_set else {"shares": "uniform"}
        unwritten["method"] = method.model_copy(update=shares)
    return unwritten


def gets_no_cap(condition: Any) -> bool:
    """Whether a run has the default gate, and ends before its cap could apply."""
    return condition.commit == GATE and (condition.stop.cycles or CAP.max) < CAP.max


def _sizes(condition: Any) -> Iterator[tuple[str, Any]]:
    method, written, clients = condition.method, condition.model_fields_set, condition.clients
    if (
        acting_type(condition.sizes) != "static"
        or method.pools_samples
        or isinstance(method, Scheduler)
    ):
        return
    if isinstance(condition.select, All) and "select" in written:
        if condition.over_select == 1 or "buffer_size" not in written:  # or else that says how many
            yield "concurrency", max(clients, condition.concurrency)
        has_slots_for_all = "concurrency" not in written or condition.concurrency >= clients
        if has_slots_for_all and "buffer_size" not in defaults_of(method):
            yield "buffer_size", clients
    elif "concurrency" not in written and _is_round_of_goal(condition):
        yield "concurrency", condition.buffer_size
        if isinstance(condition.select, All):  # it was chosen since all had a slot
            yield "select", Random()


def _is_round_of_goal(condition: Any) -> bool:
    """Whether a round should ask just the clients that it needs, and wouldn't."""
    keeps_stragglers = condition.loop == "sync" and condition.stragglers == "keep"
    asks_others = condition.buffer_size != min(condition.concurrency, condition.clients)
    return keeps_stragglers and asks_others and not isinstance(condition.select, CohortRule)


def weighs_drawn_by_size(condition: Any) -> bool:
    """Whether clients are drawn by their sizes, for a mean that takes their `shares`."""
    select, aggregate = condition.select, condition.aggregate
    rule = aggregate.before if isinstance(aggregate, ClipEach) else aggregate
    takes_all = isinstance(select, Random) and condition.buffer_size >= condition.clients
    is_drawn = (
        getattr(select, "by", None) == "samples" and condition.buffer_size > 1 and not takes_all
    )
    return is_drawn and acting_type(rule) in ("mean", "geometric_median")


# ---- The network of a condition that names devices, but no `network`.


def usual_network(entries: Sequence[HardwareEntry], clients: int) -> Wan:
    """Give each client the bandwidth of its device, and all the largest latency.

    The network is free if a file or a link is missing. The pre-flight check refuses both.
    """
    try:
        groups = read_hardware(entries)
    except ConfigError:
        return Wan()
    links = [device.link for group in groups for device in group]
    if None in links:
        return Wan()
    if len({*links}) > 1:
        fleet = DeviceFleet(entries, groups, clients)
        links = [fleet.device(client).link for client in range(clients)]
    known = [*filter(None, links)]
    return Wan(
        seconds=max(link.seconds for link in known),
        down_mbit=_in_turn([link.down_mbit for link in known]),
        up_mbit=_in_turn([link.up_mbit for link in known]),
    )


def _in_turn(values: Sequence[float]) -> float | tuple[float, ...]:
    """Return the shortest beginning that gives all values when it is repeated."""
    count = next(
        count
        for count in range(1, len(values) + 1)
        if all(values[place] == values[place - count] for place in range(count, len(values)))
    )
    return values[0] if count == 1 else tuple(values[:count])
