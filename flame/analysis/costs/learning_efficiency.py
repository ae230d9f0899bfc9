"""What learning has cost: loss drop per million passes, per GB, and per compute hour.

The loss drop goes from the first model to the last evaluation (`LearningRun.loss_drop`), and the
costs are those of that evaluation. Compute hours are measured, so they depend on the device.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import polars as pl

from flame.analysis.run_metrics import LearningRun, main_metric

HOUR = 3600.0


@dataclass(frozen=True, slots=True)
class Productivity:
    """Loss drop in nats, and per cost.

    per_gb: per 10^9 bytes in both directions.
    per_compute_h: per measured hour on `device`, all clients together.
    """

    loss_drop: float | None
    per_million_passes: float | None
    per_gb: float | None
    per_compute_h: float | None
    device: str


def productivity(learned: LearningRun, wide: int = 1) -> Productivity:
    """Return the loss drop of a run per cost."""
    drop, spent = learned.loss_drop(wide), learned.last_cost
    return Productivity(
        drop,
        ratio(drop, _over(spent.passes, 1e6)),
        ratio(drop, _over(spent.both, 1e9)),
        ratio(drop, _over(spent.compute_s, HOUR)),
        learned.device,
    )


def ratio(one: float | None, other: float | None) -> float | None:
    """Return one / other; None if one is missing or the divisor is 0."""
    return one / other if one is not None and other else None


def _over(value: float | None, unit: float) -> float | None:
    return None if value is None else value / unit


def cost_to(learned: LearningRun, targets: Sequence[float]) -> pl.DataFrame:
    """Return a row per target score: time_s, passes, bytes and compute_h until it was first
    reached; null if it never was.
    """
    metric = main_metric([learned])
    rows = [
        {
            "target": target,
            "time_s": learned.to_reach(target, "time", metric),
            "passes": learned.to_reach(target, "passes", metric),
            "bytes": learned.to_reach(target, "bytes", metric),
            "compute_h": _over(learned.to_reach(target, "compute", metric), HOUR),
        }
        for target in targets
    ]
    kinds = {
        "target": pl.Float64(),
        "time_s": pl.Float64(),
        "passes": pl.Int64(),
        "bytes": pl.Int64(),
        "compute_h": pl.Float64(),
    }
    return pl.DataFrame(rows, schema=kinds)
