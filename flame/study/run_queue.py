"""Makes several runs at once. Each is a `QueuedRun`, and a thread waits for it at a `RunHost`."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from contextvars import copy_context
from dataclasses import dataclass, replace
from functools import partialmethod
from itertools import islice
from time import sleep
from typing import Any, NamedTuple, Protocol

from flame.errors import ConfigError
from flame.launch.folder.stop_requests import LOOK_S, StopRequest, keeping_signals, on_signals
from flame.launch.preflight.preparation import sharing_trials, with_scripts_precision
from flame.launch.preflight.trial.notes import TrialNotes
from flame.launch.progress_ui import Ui
from flame.launch.run import Run, RunJob
from flame.user_code.module_values import LostValues

End = Run | str
"""A run that has ended, or why there is none."""
KILLED = "its process was killed"


@dataclass(frozen=True, slots=True)
class QueuedRun(RunJob):
    """A run that another process may make.

    trials: those that the launcher has made of it, as in `SharedTrials`.
    """

    trials: Mapping[str, TrialNotes] | None = None

    def run(self, ui: Ui) -> Run:
        """Make the run for a launcher that acts on the verdict INTERRUPTED itself."""
        with keeping_signals(), ExitStack() as sharing:
            if self.trials:
                sharing.enter_context(sharing_trials()).notes.update(self.trials)
            return self.make(ui)


class NotBegun(Exception):
    """A run was stopped before it began."""


class StartedJob(Protocol):
    """A job in another process."""

    def receive(self, seconds: float) -> UiCall | End | None:
        """Wait for what it shows next, or its end; None if there is neither.

        Raises NotBegun, or LostValues if its process lacks a value of the script.
        """
        ...

    def stop(self) -> None:
        """Ask it to end in order."""
        ...

    def close(self) -> None:
        """Kill it, unless it has ended."""
        ...


class RunHost(Protocol):
    """Where runs are made, up to `at_once` at a time."""

    at_once: int

    def start(self, job: QueuedRun) -> StartedJob: ...


class RunQueue:
    """Keeps a place busy.

    After Ctrl-C no new run starts, and the others end in order. A second Ctrl-C kills them.
    """

    def __init__(self, place: RunHost, say: Callable[[str], None]) -> None:
        self._place, self._say, self._asked = place, say, StopRequest()
        self.may_start = True

    def carry_out[T](
        self, items: Iterable[T | None], make: Callable[[T], End]
    ) -> Iterator[tuple[T, End]]:
        """Yield each item when its run has ended.

        items: each is taken when there is room for it. None means that the next isn't ready yet.
        make: calls `run` for an item.
        """
        waiting, going, at_once = iter(items), dict[Future[End], T](), self._place.at_once
        has_more = True
        with ThreadPoolExecutor(at_once) as threads, on_signals(self._on_signal):
            try:
                while going or (has_more and self.may_start):
                    while has_more and self.may_start and len(going) < at_once:
                        has_more = bool(taken := [*islice(waiting, 1)])
                        if not taken or (item := taken[0]) is None:
                            break
                        going[threads.submit(copy_context().run, make, item)] = item
                    if has_more and not going:
                        sleep(LOOK_S)
                    for ended in wait(going, LOOK_S, FIRST_COMPLETED).done:
                        item, error = going.pop(ended), ended.exception()
                        if not isinstance(error, NotBegun):
                            yield item, describe_failure(error) if error else ended.result()
            finally:
                if going:
                    self._asked.on_signal("an error of the launcher")

    def run(self, job: QueuedRun, ui: Ui) -> End:
        """Make a run at the place, and show its progress."""
        is_told, job = False, replace(job, world=with_scripts_precision(job.world))
        with closing(self._place.start(job)) as started:
            while not self._asked.again:
                if self._asked.why and not is_told:
                    is_told = True
                    started.stop()
                message = started.receive(LOOK_S)
                if isinstance(message, UiCall):
                    message.show(ui)
                elif message is not None:
                    return message
        return KILLED

    def pass_signals_on(self) -> None:
        """Give the signals that have stopped the runs their usual effect, such as to raise."""
        self._asked.pass_on()

    def _on_signal(self, name: str) -> None:
        self.may_start = False
        self._asked.on_signal(name)
        how = "the runs are killed" if self._asked.again else "saving and stopping the runs"
        self._say(f"{name}: {how}")


def describe_failure(error: BaseException) -> str:
    if isinstance(error, LostValues):
        return str(error)
    if isinstance(error, ConfigError):
        return f"{error.what}; {error.hint}"
    return f"{type(error).__name__}: {error}"


# ---- Takes what a run shows in another process to the screen of the launcher.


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
