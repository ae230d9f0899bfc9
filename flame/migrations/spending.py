"""Counts what clients spend as releases up to 0.10 did, for runs with `accounting: legacy`."""

from collections.abc import Sequence
from typing import Any

from flame.config.condition import Condition
from flame.roles.cycle import Upload
from flame.roles.roster import Row
from flame.roles.timing.legs import Activity
from flame.roles.timing.spending import Spending


def spending_class(condition: Condition) -> type[Spending]:
    """Return the class that adds up the costs of a run with this condition."""
    return LegacySpending if condition.accounting == "legacy" else Spending


class LegacySpending(Spending):
    """Spending in which work counts when a job ends, and records have no table of jobs."""

    def __init__(self, *parts: Any, **options: Any) -> None:
        super().__init__(*parts, **options)
        self.records_jobs = False

    def wait(self, row: Row, stamp: int) -> None:
        """Do nothing, since `close_waits` has its own rule."""

    def close_waits(self, cohort: Sequence[Upload], stamp: int) -> None:
        """Let only those wait who keep their rows, and also while they are away."""
        for upload in cohort if self._has_watts else ():
            row = upload.row
            if self._roster.members[row.node].row is row:
                waiting_ns = max(0, stamp - upload.stamp) + row.queued_ns
                self._add_activity(row, Activity(0, 0, 0, waiting_ns))

    def _flops_under_way(self, stamp: int) -> int:
        return 0
