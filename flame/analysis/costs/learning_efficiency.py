"""What learning has cost: loss drop per million passes, per GB, and per compute hour.

The loss drop goes from the first model to the last evaluation (`LearningRun.loss_drop`), and the
costs are those of that evaluation. Compute hours are measured, so they depend on the device.
"""

from dataclasses import dataclass
from functools import partial

from flame.analysis.run_metrics import LearningRun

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
        ratio(drop, ratio(spent.passes, 1e6)),
        ratio(drop, ratio(spent.both, 1e9)),
        ratio(drop, ratio(spent.compute_s, HOUR)),
        learned.device,
    )


def ratio(one: float | None, other: float | None) -> float | None:
    """Return one / other; None if one is missing or the divisor is 0."""
    return one / other if one is not None and other else None


def costs_to(learned: LearningRun, target: float, metric: str) -> dict[str, float | None]:
    """Return time_s, passes, bytes and compute_h until a score was first reached, if it was."""
    cost = partial(learned.to_reach, target, metric=metric)
    return {
        "target": target,
        "time_s": cost("time"),
        "passes": cost("passes"),
        "bytes": cost("bytes"),
        "compute_h": ratio(cost("compute"), HOUR),
    }
