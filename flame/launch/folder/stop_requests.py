"""Requests to end a run: a signal to its launcher, or a file in its directory (`flame stop`).

They are only recorded here. The driver passes them to the server as a `StopAsked` event, so the
run ends in order: as INTERRUPTED, with a readable journal and telemetry. A signal then goes on to
the program that has started the run, or its loop over seeds would begin the next one.
"""

import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from inspect import currentframe
from pathlib import Path
from threading import current_thread, main_thread
from time import monotonic, sleep
from typing import Any

from flame.system.durable_files import replacing

FILE = "stop"
LOOK_S = 0.25
"""Seconds between two checks for the file."""
JOB_SIGNAL_S = 1.0
"""How long a batch system may take to signal all processes of a job."""
_KEEPS_SIGNALS = ContextVar("keeps_signals", default=False)


class StopRequest:
    """A request to end a run."""

    def __init__(self) -> None:
        self._run: Path | None = None
        self._looked = 0.0
        self._signals: list[str] = []
        self._signalled = 0.0
        self._written: str | None = None

    def within(self, run: Path) -> None:
        """From now on, check for a stop file in `run`. One left by an earlier run is removed."""
        (run / FILE).unlink(missing_ok=True)
        self._run = run

    def on_signal(self, name: str) -> None:
        # A batch system sends TERM to every process, and a sweep passes its own on to its runs.
        is_repeated = name == "SIGTERM" and self._signals[-1:] == [name]
        if not is_repeated or monotonic() - self._signalled > JOB_SIGNAL_S:
            self._signals.append(name)
            self._signalled = monotonic()

    @property
    def why(self) -> str | None:
        """Why the run should end; None if it needn't."""
        if self._signals:
            return self._signals[0]
        if self._run is not None and self._written is None and monotonic() - self._looked >= LOOK_S:
            self._looked = monotonic()
            self._written = read_request(self._run)
        return self._written

    def after_a_death(self) -> str | None:
        """Return `why` after a child was terminated: the same signal may be on its way here."""
        until = monotonic() + JOB_SIGNAL_S
        while self.why is None and monotonic() < until:
            sleep(0.01)
        return self.why

    @property
    def again(self) -> bool:
        """Whether there was a second signal. The launcher then stops waiting."""
        return len(self._signals) > 1

    def pass_on(self) -> None:
        """Give the signals to their usual handlers, which may raise."""
        for name in dict.fromkeys(self._signals):
            number = signal.Signals[name]
            handler = signal.getsignal(number)
            if handler == signal.SIG_DFL:  # which would skip `finally`, and lose buffered output
                raise SystemExit(128 + number)
            if handler is signal.default_int_handler:
                stopped = f"`{self._run}` has stopped; " if self._run else ""
                how = "to go on, repeat the call (`flame.run` needs `resume=True`)"
                raise KeyboardInterrupt(stopped + how)
            if callable(handler):
                handler(number, currentframe())


@contextmanager
def listening() -> Iterator[StopRequest]:
    """Record requests to end a run. A signal takes its usual effect only after the block."""
    found = StopRequest()
    try:
        with on_signals(found.on_signal):
            yield found
    finally:
        if not _KEEPS_SIGNALS.get():
            found.pass_on()


@contextmanager
def keeping_signals() -> Iterator[None]:
    """Let signals end only the run, for a caller that acts on the verdict INTERRUPTED itself."""
    with _KEEPS_SIGNALS.set(True):
        yield


def request_stop(run: Path, why: str) -> None:
    """Ask a run to end. Its launcher notices within LOOK_S."""
    with replacing(run / FILE) as aside:
        aside.write_text(why, encoding="utf-8")


def read_request(run: Path) -> str | None:
    """Return the reason in the stop file; None if there is none."""
    try:
        return (run / FILE).read_text("utf-8", "replace") or "asked to stop"
    except OSError:
        return None


# ---- Handles Ctrl-C and TERM during a run, so that the run can end in order.


ENDING = (signal.SIGINT, signal.SIGTERM)


@contextmanager
def on_signals(listener: Callable[[str], None], signals: Sequence[int] = ENDING) -> Iterator[None]:
    """Call `listener` with the name of each of these signals.

    This works only in the main thread; in others, signals are handled as usual.
    """
    if current_thread() is not main_thread():
        yield
        return

    def asked(signum: int, frame: Any) -> None:
        listener(signal.Signals(signum).name)

    before = {signum: signal.signal(signum, asked) for signum in signals}
    try:
        yield
    finally:
        for signum, handler in before.items():
            signal.signal(signum, handler)
