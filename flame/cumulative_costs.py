"""The costs that grow while a run goes on, such as passes and bytes.

An entry of `COSTS` is all that a cost needs to become a column of the learning curve, an axis of
`flame plot` and of the figures, and a cost to a target. `flame.analysis.costs.ledger` adds the
amounts up, and says when each counts.
"""

from collections.abc import Container
from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

Scale = tuple[float, str]
"""Size of a unit, in the column's own unit, and its name."""

SECONDS: tuple[Scale, ...] = ((1.0, "s"), (60.0, "min"), (3600.0, "h"))
BYTES: tuple[Scale, ...] = ((1.0, "B"), (1e3, "kB"), (1e6, "MB"), (1e9, "GB"))
COUNT: tuple[Scale, ...] = ((1.0, "count"), (1e3, "thousands"), (1e6, "millions"))
FLOPS: tuple[Scale, ...] = (
    (1.0, "FLOP"),
    (1e3, "kFLOP"),
    (1e6, "MFLOP"),
    (1e9, "GFLOP"),
    (1e12, "TFLOP"),
    (1e15, "PFLOP"),
)
JOULES: tuple[Scale, ...] = ((1.0, "J"), (1e3, "kJ"), (1e6, "MJ"))


@dataclass(frozen=True, slots=True)
class CumulativeCost:
    """One cost.

    column: its name in curves and tables.
    words, scales: its label on an axis, and its units, smallest first.
    amounts: where its amounts are recorded, each as `source.field`. The sources are the records
        `trainer_round`, `straggler`, `voided`, `poll`, `dispatch` and `agg_round`, and the `comm`
        records of each `download` and `upload`. The portal shows the amount of `trainer_round`,
        and that of an axis which only `agg_round` has.
    total: whether the cost so far is the sum of the amounts, or the largest.
    axis: its name in `--x` and in figs.yaml; empty if it isn't an axis.
    in_tables: its plain name, which works wherever `column` or `axis` does. A cost that has one is
        among the usual costs to a target, unless it is shown only `on_request`.
    needs: for an optional cost, what makes a run record it.
    """

    column: str
    words: str
    scales: tuple[Scale, ...]
    amounts: tuple[str, ...]
    total: Literal["sum", "max"] = "sum"
    axis: str = ""
    in_tables: str = ""
    needs: str = ""
    on_request: bool = False

    @property
    def is_optional(self) -> bool:
        """Whether a run that hasn't recorded it has no such column, instead of a null one."""
        return bool(self.needs)

    @property
    def needs_full(self) -> bool:
        """Whether it needs telemetry `full`. Every level has the records `agg_round`."""
        return any(not amount.startswith("agg_round.") for amount in self.amounts)

    def field_of(self, source: str) -> str | None:
        """Return the field in which a source has an amount of this cost."""
        return dict(amount.split(".") for amount in self.amounts).get(source)


_MODELLED_DOWN = ("poll.down_bytes", "agg_round.unreported_down_bytes")
_MODELLED_UP = ("straggler.up_bytes", "voided.up_bytes", "agg_round.unreported_up_bytes")
_DOWN = ("download.message_bytes", *_MODELLED_DOWN)
_UP = ("upload.message_bytes", *_MODELLED_UP)

COSTS = (
    CumulativeCost(
        "passes",
        "passes",
        COUNT,
        (
            "trainer_round.passes",
            "straggler.passes",
            "voided.passes",
            "poll.passes",
            "agg_round.unreported_passes",
        ),
        axis="passes",
    ),
    CumulativeCost("down_bytes", "bytes down", BYTES, _DOWN),
    CumulativeCost("up_bytes", "bytes up", BYTES, _UP),
    CumulativeCost(
        "compute_s", "measured compute time", SECONDS, ("trainer_round.compute_s",), axis="compute"
    ),
    CumulativeCost(
        "server_bytes",
        "bytes between servers",
        BYTES,
        ("agg_round.server_bytes",),
        needs="`server.charge`",
    ),
    CumulativeCost(
        "bytes",
        "traffic",
        BYTES,
        (*_DOWN, *_UP, "agg_round.server_bytes"),
        axis="bytes",
        in_tables="traffic",
    ),
    CumulativeCost(
        "timed_down_bytes",
        "downlink",
        BYTES,
        ("download.timed_bytes", *_MODELLED_DOWN),
        axis="downlink",
        in_tables="downlink",
        on_request=True,
    ),
    CumulativeCost(
        "timed_up_bytes",
        "uplink",
        BYTES,
        ("upload.timed_bytes", *_MODELLED_UP),
        axis="uplink",
        in_tables="uplink",
        on_request=True,
    ),
    CumulativeCost(
        "flops",
        "work of the clients",
        FLOPS,
        ("agg_round.flops",),
        axis="flops",
        in_tables="work",
        needs="`hardware` or `count_work`",
    ),
    CumulativeCost(
        "peak_bytes",
        "peak memory",
        BYTES,
        ("agg_round.peak_bytes",),
        total="max",
        axis="peak_bytes",
        in_tables="memory",
        needs="`hardware` or `count_work`",
    ),
    CumulativeCost(
        "joules",
        "energy of the clients",
        JOULES,
        ("agg_round.joules",),
        axis="joules",
        in_tables="energy",
        needs="`hardware` with the watts of all devices, or a `system_model` with `watts`",
    ),
)

OPTIONAL = {cost.column: cost.needs for cost in COSTS if cost.is_optional}
"""Columns that only some runs have, and what each needs. A task's metric may have such a name."""
ON_REQUEST = [cost.column for cost in COSTS if cost.on_request]
"""Columns that are null in the runs of releases up to 0.9."""
TRAFFIC = [cost.column for cost in COSTS if cost.scales == BYTES and cost.total == "sum"]
PLAIN_NAMES = {"rounds": "commits", "time": "time_s"} | {
    cost.in_tables: cost.column for cost in COSTS if cost.in_tables
}
"""The column of the curve for `energy`, `traffic` and so on."""
COST_AXES = {name: cost for cost in COSTS for name in (cost.in_tables, cost.axis) if name}
FULL_AXES = [axis for axis, cost in COST_AXES.items() if cost.needs_full]
"""The axes that need telemetry `full`."""
TARGET_COLUMNS = {"time": "time_s"} | {axis: cost.column for axis, cost in COST_AXES.items()}
"""What can be asked for as a cost to a target, and its column of the curve."""
COSTS_TO = {f"{cost}_to": cost for cost in TARGET_COLUMNS}
"""The measures that are costs to a target."""


def share_of_passes(reported: float, planned: float | None) -> float:
    """Return the factor on planned passes that no client reports, as those of open jobs.

    A user's loop may make fewer or more than planned. The updates that have arrived show that.
    """
    return reported / planned if planned else 1.0


def column_of(name: str, columns: Container[str]) -> str:
    """Return the column that a name means. Without joules, `energy` may be a task's metric."""
    return name if name in columns else PLAIN_NAMES.get(name, name)


if TYPE_CHECKING:
    Axis = str
    TargetCost = str
else:
    Axis = Literal[("rounds", "time", "wall", "commits", "uploads", *COST_AXES)]
    TargetCost = Literal[tuple(TARGET_COLUMNS)]
