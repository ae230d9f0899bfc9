"""Adds up the seconds that a system model gives the server for replies (`job.server_s`)."""

from collections.abc import Iterator, Sequence

from flame.config.condition import Condition
from flame.roles.cycle import Upload


class ServerTime:
    """was_given: whether any reply so far has taken time."""

    def __init__(self, condition: Condition) -> None:
        self._condition = condition
        self.was_given = self._was_in_step = False

    def of(self, cohort: Sequence[Upload], *, is_step: bool) -> int:
        """Return the ns for the replies of a cycle. is_step: whether its call is no round."""
        if self._condition.system_model is None:
            return 0
        total = sum(upload.row.legs.terms.server_ns for upload in cohort)
        self.was_given |= total > 0
        self._was_in_step |= total > 0 and is_step
        return total

    def doubts(self) -> Iterator[str]:
        """Yield what a reader of the run's time should know."""
        if self.was_given and self._condition.commit_order == "arrival":
            yield (
                "in arrival order the server takes the time that it really takes, so the seconds"
                " of `job.server_s` aren't waited for"
            )
        elif self._was_in_step:
            yield (
                "`job.server_s` has stopped all clients in calls that are no rounds, so the time is"
                " too long if these stand for other machines, such as edges; leave it at 0, and"
                " let `schedule` hold the clients that wait for them"
            )
