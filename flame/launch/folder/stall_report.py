"""`kill -USR1` of a run's launcher: says what holds up each client. The run goes on."""

from contextlib import AbstractContextManager
from contextvars import copy_context
from pathlib import Path
from threading import Thread

from flame.errors import TelemetryError
from flame.launch.folder.stop_requests import on_signals
from flame.store.rundir import RunDir
from flame.system.processes import USER_SIGNALS
from flame.system.warning import inform


def explained(run: Path) -> AbstractContextManager[None]:
    """Until the end of the block, signal USR1 makes a report."""
    return on_signals(
        lambda name: Thread(target=copy_context().run, args=(_report, run), daemon=True).start(),
        USER_SIGNALS,
    )


def _report(run: Path) -> None:
    from flame.portal.stall_report import stall_report

    try:
        inform(stall_report(RunDir(run)))
    except TelemetryError as error:
        inform(str(error))
