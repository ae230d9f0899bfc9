"""Takes what a run shows in another process to the screen of the launcher."""

from collections.abc import Callable
from functools import partialmethod
from typing import Any, NamedTuple

from flame.launch.ui import Ui


class UiCall(NamedTuple):
    """A call of a method of `Ui`."""

    score_name: str
    method: str
    arguments: tuple[Any, ...]

    def show(self, ui: Ui) -> None:
        ui.score_name = self.score_name
        getattr(ui, self.method)(*self.arguments)


class Relay(Ui):
    """Sends the start of a run and its notes."""

    def __init__(self, send: Callable[[UiCall], None]) -> None:
        self._send = send

    def report(self, method: str, *arguments: Any) -> None:
        self._send(UiCall(self.score_name, method, arguments))

    started = partialmethod(report, "started")
    on_notice = partialmethod(report, "on_notice")


class ProgressRelay(Relay):
    """Also sends each cycle, which would be too much for the launcher of a large sweep."""

    described = partialmethod(Relay.report, "described")
    closed = partialmethod(Relay.report, "closed")
    scored = partialmethod(Relay.report, "scored")
    evaluated = partialmethod(Relay.report, "evaluated")
    ended = partialmethod(Relay.report, "ended")
