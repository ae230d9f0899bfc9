"""What it costs when a selector asks candidates for their losses.

Every candidate downloads the model and evaluates it. One that is then assigned work on that model
doesn't wait for it again, and its download counts once, with the assignment.
"""

from collections.abc import Mapping

from flame.core.messages import Payload
from flame.core.progress import Progress
from flame.roles.timing.costs import Costs
from flame.telemetry.records import Poll


class OpenPoll:
    """A question that was asked at `stamp`, about the model of `version`.

    samples: how many each candidate had then. rows: how many of them it evaluates; None for all.
    """

    def __init__(
        self, samples: Mapping[str, int], rows: int | None, stamp: int, version: int, model: Payload
    ) -> None:
        self._samples, self._rows = samples, rows
        self._stamp, self._version, self._model_bytes = stamp, version, model.nbytes
        self.reused = 0
        """Number of downloads that an assignment has used."""

    def has_model(self, node: str, version: int) -> bool:
        """Whether a trainer has downloaded this version for the question."""
        return version == self._version and node in self._samples

    def record(self, at: Progress, costs: Costs) -> Poll:
        passes = sum(costs.evaluation_passes(count, self._rows) for count in self._samples.values())
        down_bytes = (len(self._samples) - self.reused) * self._model_bytes
        return Poll(at, self._stamp, sorted(self._samples), down_bytes, passes)
