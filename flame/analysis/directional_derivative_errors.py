"""How far the slopes of `estimator: from_gradient` were from a device's central differences."""

import orjson

from flame.config.condition import Condition
from flame.methods import ForwardGradient
from flame.methods.forward_gradient.estimators import (
    SLOPE_DIFFERENCE,
    CentralDifference,
    FromGradient,
)
from flame.store.rundir import RunDir


def replaces_central_differences(condition: Condition) -> bool:
    """Whether the run takes exact slopes where its devices would take central differences."""
    method = condition.method
    if not isinstance(method, ForwardGradient) or not isinstance(method.estimator, FromGradient):
        return False
    return isinstance(method.estimator.charged_as, CentralDifference)


def slope_differences(run: RunDir) -> list[float]:
    """Return the difference of each compared update, as a share of its gradient's norm.

    A central difference that wasn't finite counts as infinitely far off.
    """
    column = run.telemetry.frame("trainer_round", "metrics")["metrics"].drop_nulls()
    recorded = [orjson.loads(text) for text in column]
    values = [metrics[SLOPE_DIFFERENCE] for metrics in recorded if SLOPE_DIFFERENCE in metrics]
    return [float("inf") if value is None else value for value in values]
