"""What the jobs of a run are told if an earlier release has begun it."""

from typing import Any

from flame.config.condition import Condition
from flame.hardware.work import CountedWork


def earlier_rules_of_jobs(condition: Condition, work: CountedWork | None) -> dict[str, Any]:
    """Return the arguments of `Given` that repeat an earlier release. All are False today."""
    return {
        "old_step": condition.local_step != "same",
        "old_log": condition.eval.measuring == "legacy",
        "_old_effort": work is not None and work.has_old_efforts,
    }
