"""Calls the callbacks of a run.

They are those of the argument `log`, or else the names in $FLAME_LOG. The flag `--log` sets that
variable, so it reaches every process that runs a part of an experiment or sweep.
"""

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from math import inf
from pathlib import Path
from typing import Any

from flame.analysis.run_settings import settings_of
from flame.core.progress import Progress
from flame.core.time import in_seconds
from flame.errors import ConfigError, TelemetryError
from flame.launch.progress_ui import Ui
from flame.launch.results.live.callback import Callback
from flame.launch.results.live.callback_process import CallbackProcess
from flame.launch.results.live.trackers import TrialOfSweep, check_name
from flame.store.rundir import RunDir
from flame.system.warning import warn_user
from flame.tasks.generators import keep_generators
from flame.telemetry.records import AggEval

VARIABLE = "FLAME_LOG"
Log = str | Callback | Sequence[str | Callback] | None


def callbacks_of(log: Log) -> list[Callback]:
    """Return the callbacks for the argument `log`. Raises ConfigError for what can't be one."""
    if log is None:
        log = os.environ.get(VARIABLE, "")
    if isinstance(log, str):
        log = [*dict.fromkeys(name.strip() for name in log.split(",") if name.strip())]
    callbacks: list[Callback] = []
    for entry in log if isinstance(log, Sequence) else [log]:
        if isinstance(entry, str):
            check_name(entry)
            is_trial = entry == "wandb" and TrialOfSweep.is_open()
            callbacks.append(TrialOfSweep() if is_trial else CallbackProcess(entry))
        elif isinstance(entry, Callback):
            callbacks.append(entry)
        else:
            raise ConfigError(
                f"`log` has {entry!r}, which is neither a name nor a callback",
                'give a name such as "tensorboard", or an instance of a `flame.Callback`',
            )
    return callbacks


@contextmanager
def followed(
    run: Path, ui: Ui, callbacks: Sequence[Callback], *, inherits: bool = False
) -> Iterator[Ui]:
    """Yield what gets the progress of a run in place of `ui`. The block writes the verdict.

    inherits: the run has just got the records of a shorter one, which had another name.
    """
    if not callbacks:
        yield ui
        return
    stored = RunDir(run)
    following = _Following(ui, callbacks, stored if inherits else None)
    following.call(lambda callback: callback.on_start(run, settings_of(stored)))
    try:
        yield following
    finally:
        following.send_inherited()
        verdict = stored.verdict
        following.call(lambda callback: callback.on_end(verdict.verdict if verdict else "CRASH"))


class _Following(Ui):
    """Passes the progress on to a screen, and the evaluations to the callbacks."""

    def __init__(self, screen: Ui, callbacks: Sequence[Callback], heir: RunDir | None) -> None:
        self._screen, self._callbacks, self._heir = screen, list(callbacks), heir
        self.score_name = screen.score_name

    def closed(self, now_ns: int, wall_s: float, at: Progress, in_flight: int) -> None:
        self._screen.closed(now_ns, wall_s, at, in_flight)

    def scored(self, score: float, loss: float) -> None:
        self._screen.scored(score, loss)

    def evaluated(self, record: AggEval) -> None:
        self._screen.evaluated(record)
        self.send_inherited(before=record.version)
        self._send(vars(record))

    def send_inherited(self, before: float = inf) -> None:
        """Only the first new evaluation shows which of the stored ones aren't repeated."""
        run, self._heir = self._heir, None
        with suppress(TelemetryError):  # it has crashed, and that error matters more
            for line in run.telemetry.lines("agg_eval") if run else ():
                if line["record"]["version"] < before:
                    self._send(line["record"])

    def _send(self, record: Mapping[str, Any]) -> None:
        values = {
            self.score_name or "score": record["score"],
            **record["metrics"],
            "score": record["score"],
            "loss": record["loss"],
            "time_s": in_seconds(record["stamp_ns"]),
        }
        known = {name: float(value) for name, value in values.items() if value is not None}
        self.call(lambda callback: callback.on_evaluation(record["version"], dict(known)))

    def call(self, method: Callable[[Callback], None]) -> None:
        for callback in list(self._callbacks):
            try:
                with keep_generators():
                    method(callback)
            except (Exception, SystemExit) as error:
                self._callbacks.remove(callback)
                self._report(callback, error)

    def _report(self, callback: Callback, error: BaseException) -> None:
        if isinstance(callback, CallbackProcess):
            name, why = callback.name, str(error)
        else:
            name, why = type(callback).__name__, f"{type(error).__name__}: {error}"
        text = f"the logger `{name}` failed, which doesn't affect the run: {why}"
        with suppress(Warning):  # under `-W error`
            warn_user(text)
