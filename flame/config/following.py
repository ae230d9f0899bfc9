"""Defaults that follow settings which a condition declares after them.

They stay out of `model_fields_set`, so checks can still tell what the user has written. One that
can't change a run keeps its plain value, and so a stored run stays valid.
"""

from collections.abc import Iterator
from typing import Any

from flame.config.fleet.system_model import is_only_a_rule
from flame.config.fleet.usual_links import usual_network
from flame.methods import LocalSgd
from flame.methods.algorithm import Scheduler
from flame.policies.aggregate.clip import ClipEach
from flame.policies.commit import Cap, Variance
from flame.policies.lineage import acting_type
from flame.policies.select import All, CohortRule, Random, WithReplacement
from flame.policies.usual_names import defaults_of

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
