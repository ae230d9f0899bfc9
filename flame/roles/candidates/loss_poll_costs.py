"""What it costs when a selector asks candidates for their losses.

Every candidate downloads the model and evaluates it. One that is then assigned work on that model
doesn't wait for it again, and its download counts once, with the assignment.
"""

from collections.abc import Iterable

from flame.core.progress import Progress
from flame.telemetry.records import Poll, PollAnswer


class OpenPoll:
    """A question that was asked at `stamp`, about the model of `version`.

    model_bytes: the size of that model, whatever a system model has made of it.
    """

    def __init__(
        self, answers: Iterable[PollAnswer], stamp: int, version: int, model_bytes: int
    ) -> None:
        self.model_bytes = model_bytes
        self._answers = {answer.trainer: answer for answer in answers}
        self._stamp, self._version = stamp, version

    def has_model(self, node: str, version: int) -> bool:
        """Whether a client has downloaded this version for the question."""
        return version == self._version and node in self._answers

    def reuse(self, node: str) -> int:
        """Let a client's download count with its assignment. Returns its bytes."""
        size, self._answers[node].down_bytes = self._answers[node].down_bytes, 0
        return size

    def record(self, at: Progress) -> Poll:
        answers = [*self._answers.values()]
        passes = sum(answer.passes for answer in answers)
        down_bytes = sum(answer.down_bytes for answer in answers)
        record = Poll(at, self._stamp, sorted(self._answers), down_bytes, passes)
        record.answers = answers
        return record
