"""The callbacks for TensorBoard, Weights & Biases and MLflow.

Each library is configured by its own environment variables. A run has the name of its directory,
and a resumed run continues under it.

`mlflow-skinny` serves too, with `sqlalchemy` and `alembic` for a local database.
"""

import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from hashlib import blake2b
from importlib.util import find_spec
from pathlib import Path
from typing import Any, ClassVar

from flame.config.stop_rules import STOPPED_EARLY
from flame.errors import ConfigError, unknown
from flame.folders import state_folder
from flame.launch.results.live.callback import Callback
from flame.store.rundir import GOOD, RunDir
from flame.system.locks import try_lock

PROJECT = "flame"
"""The project or experiment, unless the environment names one."""
TURN_S = 120.0


class Tracker(Callback):
    """A callback that needs a library. module: as imported; package: as installed."""

    module: ClassVar[str]
    package: ClassVar[str]

    def on_start(self, run: Path, settings: Mapping[str, Any]) -> None:
        self._folder = run

    def _ending(self, verdict: str) -> dict[str, str]:
        """Return the verdict, and the reason if `stop.rule` gave one."""
        end = RunDir(self._folder).verdict if verdict == STOPPED_EARLY else None
        return {"verdict": verdict} | ({"reason": end.reason} if end else {})


class TensorBoard(Tracker):
    """Writes events to `tensorboard/<run>`, in the folder of runs."""

    module = package = "tensorboardX"

    def on_start(self, run: Path, settings: Mapping[str, Any]) -> None:
        from tensorboardX import SummaryWriter

        super().on_start(run, settings)
        self._writer = SummaryWriter(str(run.parent / "tensorboard" / run.name), flush_secs=2)
        lines = [f"    {name}: {value}" for name, value in settings.items()]
        self._writer.add_text("settings", "\n".join(lines))

    def on_evaluation(self, round: int, metrics: Mapping[str, float]) -> None:
        for name, value in metrics.items():
            self._writer.add_scalar(f"eval/{name}", value, round)

    def on_end(self, verdict: str) -> None:
        for name, text in self._ending(verdict).items():
            self._writer.add_text(name, text)
        self._writer.close()


class WeightsAndBiases(Tracker):
    """Logs a run with its settings as the config, grouped by baseline."""

    module = package = "wandb"

    def on_start(self, run: Path, settings: Mapping[str, Any]) -> None:
        import wandb

        super().on_start(run, settings)
        self._run = wandb.init(
            project=os.environ.get("WANDB_PROJECT", PROJECT),
            group=os.environ.get("WANDB_RUN_GROUP", settings["baseline"]),
            name=run.name,
            id=blake2b(run.name.encode(), digest_size=8).hexdigest(),
            resume="allow",
            config=dict(settings),
        )
        # The library's own step may not go back, as the round of a resumed run does.
        self._run.define_metric("*", step_metric="round")

    def on_evaluation(self, round: int, metrics: Mapping[str, float]) -> None:
        self._run.log({**metrics, "round": round})

    def on_end(self, verdict: str) -> None:
        self._run.summary.update(self._ending(verdict))
        self._run.finish(exit_code=0 if verdict in GOOD else 1)


class TrialOfSweep(WeightsAndBiases):
    """Logs to the open run of a trial. Its agent allows no other, and the caller finishes it."""

    @staticmethod
    def is_open() -> bool:
        run = getattr(sys.modules.get("wandb"), "run", None)
        return run is not None and bool(run.sweep_id or os.environ.get("WANDB_SWEEP_ID"))

    def on_start(self, run: Path, settings: Mapping[str, Any]) -> None:
        self._folder, self._run = run, sys.modules["wandb"].run
        config: Any = self._run.config
        config.update({PROJECT: {"run": run.name, **settings}}, allow_val_change=True)

    def on_end(self, verdict: str) -> None:
        self._run.summary.update(self._ending(verdict))


@contextmanager
def _in_turn(name: str) -> Iterator[None]:
    """Wait until no other process of this user is in such a block, but at most `TURN_S`."""
    with ExitStack() as stack:
        with suppress(OSError, RuntimeError):  # there are no locks, or there is no home
            state_folder().mkdir(parents=True, exist_ok=True)
            file = stack.enter_context((state_folder() / f"{name}.lock").open("ab"))
            try_lock(file, TURN_S)
        yield


class MlFlow(Tracker):
    """Logs a run with its settings as parameters."""

    module = package = "mlflow"
    STATUS = {**dict.fromkeys(GOOD, "FINISHED"), "INTERRUPTED": "KILLED"}

    def on_start(self, run: Path, settings: Mapping[str, Any]) -> None:
        import mlflow

        super().on_start(run, settings)
        with _in_turn("mlflow"):  # the first run creates the database and the experiment
            self._begin(mlflow, run, settings)

    def _begin(self, mlflow: Any, run: Path, settings: Mapping[str, Any]) -> None:
        if not {"MLFLOW_EXPERIMENT_NAME", "MLFLOW_EXPERIMENT_ID"} & os.environ.keys():
            mlflow.set_experiment(PROJECT)
        key = blake2b(run.name.encode(), digest_size=8).hexdigest()
        begun: Any = mlflow.search_runs(filter_string=f"tags.flame = '{key}'", output_format="list")
        if begun:
            mlflow.start_run(begun[0].info.run_id)  # parameters can't be logged again
        else:
            mlflow.start_run(run_name=run.name, tags={"flame": key})
            mlflow.log_params({self._key(name): value for name, value in settings.items()})

    def on_evaluation(self, round: int, metrics: Mapping[str, float]) -> None:
        import mlflow

        mlflow.log_metrics({self._key(name): value for name, value in metrics.items()}, round)

    def on_end(self, verdict: str) -> None:
        import mlflow

        mlflow.set_tags(self._ending(verdict))
        mlflow.end_run(self.STATUS.get(verdict, "FAILED"))

    @staticmethod
    def _key(name: str) -> str:
        """MLflow refuses names such as `recall@5`."""
        return re.sub(r"[^\w./ -]", "_", name)


TRACKERS: dict[str, type[Tracker]] = {
    "tensorboard": TensorBoard,
    "wandb": WeightsAndBiases,
    "mlflow": MlFlow,
}


def check_name(name: str) -> None:
    """Raise ConfigError for an unknown logger, or if its library isn't installed."""
    if ":" in name:
        return
    if name not in TRACKERS:
        error = unknown("logger", name, list(TRACKERS), "")
        raise ConfigError(error.what, f"{error.hint}, or your own callback as `module:Class`")
    tracker = TRACKERS[name]
    found = find_spec(tracker.module)
    if found is None or found.origin is None:  # a folder `wandb` of logs counts as a package
        raise ConfigError(
            f"logging to `{name}` needs `{tracker.package}`, which isn't installed",
            f"pip install {tracker.package}",
        )


def create(name: str) -> Callback:
    """Return the callback with this name. Raises ValueError if a user's class can't be found."""
    if name in TRACKERS:
        return TRACKERS[name]()
    from flame.policies.plugins import find

    callback: Callback = find("callback", Callback, name)()
    return callback
