"""The interface for showing the progress of a run."""

from contextlib import AbstractContextManager
from functools import partial

from flame.core.progress import Progress
from flame.system.warning import Notice, heard_by, tell
from flame.tasks.task import TaskWarning
from flame.telemetry.records import AggEval


class Ui:
    """Gets the progress of a run. This class shows nothing; see `cli.screens.run_progress`."""

    score_name = "accuracy"
    """Is set before the run starts."""

    def started(self, name: str, world: str) -> None:
        """The run has started."""

    def described(self, summary: str) -> None:
        """The task has said what it trains and scores."""

    def closed(self, now_ns: int, wall_s: float, at: Progress, in_flight: int) -> None:
        """A cycle has closed. at: the progress after it."""

    def scored(self, score: float, loss: float) -> None:
        """An evaluation was released."""

    def evaluated(self, record: AggEval) -> None:
        """The whole record of the evaluation that `scored` has just reported."""

    def on_notice(self, notice: Notice) -> None:
        """Give a notice to the display's own `noted`, to the default listener, or to both."""
        is_deaf = not hasattr(self, "noted") or getattr(self.noted, "__func__", None) is Ui.noted
        if not is_deaf and notice.topic not in ("settings", "ending"):
            self.noted(str(notice))
        if is_deaf or notice.topic == "settings" or (notice.category and notice.topic != "run"):
            tell(notice)

    def noted(self, text: str) -> None:
        """Something noteworthy happened, such as a restart."""

    def ended(self, verdict: str, reason: str) -> None:
        """The run has ended."""

    def close(self) -> None:
        """Nothing more will be shown. This follows an error too."""


def shown_by(ui: Ui) -> AbstractContextManager[None]:
    """Give the notices of a block to a display. A user's may have no base class."""
    return heard_by(partial(getattr(type(ui), "on_notice", Ui.on_notice), ui))


def warn_of_run(text: str) -> None:
    """Give a warning that a user's display keeps from Python's `warnings`."""
    tell(Notice(text, TaskWarning, topic="run"))
