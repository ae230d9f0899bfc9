"""`kill -USR1` of a run's launcher: says what holds up each trainer. The run goes on."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from threading import Thread

from flame.errors import TelemetryError
from flame.launch.folder.signals import on_signals
from flame.system.processes import USER_SIGNALS
from flame.telemetry.rundir import RunDir


def explained(run: Path, tell: Callable[[str], None]) -> AbstractContextManager[None]:
    """Until the end of the block, signal USR1 makes a report for `tell`."""
    return on_signals(
        lambda name: Thread(target=_report, args=(run, tell), daemon=True).start(), USER_SIGNALS
    )


def _report(run: Path, tell: Callable[[str], None]) -> None:
    from flame.portal.stall import stall_report

    try:
        tell(stall_report(RunDir(run)))
    except TelemetryError as error:
        tell(str(error))
