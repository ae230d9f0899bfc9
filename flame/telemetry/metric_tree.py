"""The metrics of a node, and how they follow from those of its children.

Each value has its own weight: `{"loss": (0.7, 32.0)}`. So a mean over groups is equal to the mean
over all clients, also if some of them didn't report the key. What nobody reported is absent, not
0.
"""

from collections import ChainMap, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from math import fsum
from typing import Any, Literal

from flame.cumulative_costs import COSTS

Reduction = Literal["mean", "sum", "max", "last", "own"]
Metrics = dict[str, tuple[float, float]]
"""Key -> (value, weight)."""

PER_CLASS = "eval."
"""Prefix of further results of an evaluation, such as `eval.mcc`."""


SPEEDS = ("fast", "medium", "slow")
MOST_PARTS = 256
"""How many parts of a time are kept before they are added."""


@dataclass(frozen=True, slots=True)
class MetricKey:
    """How a metric is reduced and shown. `own`: the server measures it itself.

    group: its heading on the page.
    unit: such as `s` or `B`; empty for a plain number.
    """

    reduction: Reduction
    group: str
    label: str
    unit: str = ""


LEARNING, UPDATES, COST, SERVER = "Learning", "Updates", "Cost", "Server"
KEYS: dict[str, MetricKey] = {
    "score": MetricKey("own", LEARNING, "accuracy"),
    "eval_loss": MetricKey("own", LEARNING, "evaluation loss"),
    "loss": MetricKey("mean", LEARNING, "training loss"),
    "held_out": MetricKey("mean", LEARNING, "held-out accuracy at assignments"),
    "update_norm": MetricKey("mean", LEARNING, "update norm"),
    "cosine": MetricKey("mean", LEARNING, "cosine to the mean update"),
    "grad_norm": MetricKey("own", LEARNING, "norm of the aggregate"),
    "accepts": MetricKey("sum", UPDATES, "accepted updates"),
    "rejects": MetricKey("sum", UPDATES, "refused updates"),
    "evicted": MetricKey("sum", UPDATES, "slots given up"),
    "staleness": MetricKey("mean", UPDATES, "staleness"),
    "rate": MetricKey("mean", UPDATES, "weight of an update"),
    "late_s": MetricKey("max", UPDATES, "lateness", "s"),
    "samples": MetricKey("sum", COST, "samples that updates stand for"),
    "passes": MetricKey("sum", COST, "passes"),
    "bytes_up": MetricKey("sum", COST, "bytes up", "B"),
    "bytes_down": MetricKey("sum", COST, "bytes down", "B"),
    "work_s": MetricKey("sum", COST, "training time on the device", "s"),
    "job_s": MetricKey("max", COST, "longest job", "s"),
    "compute_s": MetricKey("sum", COST, "compute time on the host", "s"),
    "compute_max_s": MetricKey("max", COST, "longest computation on the host", "s"),
    "wait_s": MetricKey("sum", COST, "waiting", "s"),
    "version": MetricKey("last", SERVER, "model version"),
    "variance": MetricKey("own", SERVER, "variance of the updates"),
    "pool": MetricKey("own", SERVER, "pooled updates"),
    "in_flight": MetricKey("own", SERVER, "clients still at work"),
    "n_eff": MetricKey("own", SERVER, "effective updates"),
    "epsilon": MetricKey("own", SERVER, "privacy spent"),
    "fold_s": MetricKey("own", SERVER, "aggregating", "s"),
    "sim_rate": MetricKey("own", SERVER, "simulated seconds per second"),
}
"""Every key must be declared here, except for those that begin with `eval.`."""

WORK_COSTS = [cost for cost in COSTS if cost.field_of("trainer_round") and cost.column not in KEYS]
"""The other costs of a piece of work. Each is a key, and an axis of the portal if it is a sum."""
CYCLE_AXES = [cost for cost in COSTS if cost.axis and not cost.needs_full and cost.total == "sum"]
"""Costs that the server adds up. A row has their sums so far, so they are axes at every node."""
_KEPT_NAMES = {"down_bytes": "bytes_down", "up_bytes": "bytes_up"}
COST_KEYS = {
    _KEPT_NAMES.get(cost.column, cost.column): cost
    for cost in COSTS
    if not cost.on_request and cost.column != "bytes"
}
"""The costs by their keys. The page adds up the traffic from its parts."""
KEYS |= {
    key: MetricKey(cost.total, COST, cost.in_tables or cost.words, cost.scales[0][1])
    for key, cost in COST_KEYS.items()
    if key not in KEYS
}


def amounts_of(source: str, record: Mapping[str, Any]) -> Metrics:
    """Return the costs that a record has. source: as in `flame.cumulative_costs`."""
    if record.get("counted_bytes") is not None:
        record = {**record, "message_bytes": record["counted_bytes"]}
    amounts = {key: record.get(field) for key, field in _fields_of(source).items()}
    return {key: (amount, 1) for key, amount in amounts.items() if amount is not None}


@cache
def _fields_of(source: str) -> dict[str, str]:
    return {key: field for key, cost in COST_KEYS.items() if (field := cost.field_of(source))}


def key_of(name: str) -> MetricKey:
    """Return the declaration of a key. Raises KeyError if there is none."""
    if name.startswith(PER_CLASS):
        label = name.removeprefix(PER_CLASS)
        return MetricKey("own", SERVER if label.startswith("server_") else "Evaluation", label)
    return KEYS[name]


def roll_up(parts: Iterable[Metrics]) -> Metrics:
    """Return the metrics of a node from those of its children. `own` ones aren't passed on."""
    found: dict[str, list[tuple[float, float]]] = defaultdict(list)
    for part in parts:
        for name, pair in part.items():
            found[name].append(pair)
    return {
        name: pairs[0] if len(pairs) == 1 else _reduce(how, pairs)
        for name, pairs in found.items()
        if (how := key_of(name).reduction) != "own"
    }


class Total:
    """The metrics of a node over a time that grows. They are computed when somebody looks."""

    def __init__(self) -> None:
        self._known: Metrics = {}
        self._more: list[Metrics] = []

    def add(self, metrics: Metrics) -> None:
        """Add what came after the rest."""
        self._more.append(metrics)
        if len(self._more) == MOST_PARTS:
            self.value()

    def value(self) -> Metrics:
        """Return the metrics of the whole time. Of `own` ones these are the last."""
        parts = [self._known, *self._more]
        self._known = dict(ChainMap(*reversed(parts))) | roll_up(parts)
        self._more = []
        return self._known


def _reduce(how: Reduction, pairs: Sequence[tuple[float, float]]) -> tuple[float, float]:
    weight = fsum([weight for _, weight in pairs])
    if how == "mean":
        return fsum([value * weight for value, weight in pairs]) / weight, weight
    if how == "last":
        return pairs[-1][0], weight
    values = [value for value, _ in pairs]
    return (fsum(values) if how == "sum" else max(values)), weight


def tiers_of(delays: Mapping[str, int]) -> dict[str, str]:
    """Return the tier of each client: a third of them is `fast`, a third `slow`.

    delays: modelled ns of each client's work. Equal ones are in one tier.
    """
    ordered = sorted(delays.values())
    if not ordered or ordered[0] == ordered[-1]:
        return dict.fromkeys(delays, "clients")
    low, high = ordered[(len(ordered) - 1) // 3], ordered[2 * len(ordered) // 3]
    return {
        node: SPEEDS[0] if delay <= low else SPEEDS[1] if delay < high else SPEEDS[2]
        for node, delay in delays.items()
    }
