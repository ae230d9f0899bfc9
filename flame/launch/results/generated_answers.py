"""What a generative model answers before and after a run."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from flame.errors import ConfigError
from flame.launch.results.export_command import open_trained, server_model_caveat
from flame.store.files.final_scores import write_answer_scores
from flame.store.rundir import RunDir
from flame.tasks import Generative

if TYPE_CHECKING:
    from flame.tasks.generative.task import OpenGenerative


def answers(path: Path, count: int, device: str | None = None) -> list[dict[str, str]]:
    """Return `prompt`, `reference`, `before` and `after` of some test rows. Raises ConfigError.

    device: by default a GPU, if the run used one and this host has one.
    """
    task, models = open_models(path, device or _usual_device(path))
    return task.answers(count, **models)


def score_answers(path: Path, warn: Callable[[str], None]) -> dict[str, float]:
    """Score what the last model writes, and keep that with the run. Raises ConfigError."""
    run = RunDir(path)
    if isinstance(run.inherited.task, Generative) and run.inherited.task.text:
        raise ConfigError("plain `text` has no answers to score", "give `prompt` and `answer`")
    task, models = open_models(path, _usual_device(path))
    doubts: list[str] = []

    def doubt(text: str) -> None:
        doubts.append(text)
        warn(text)

    if caveat := server_model_caveat(path):
        doubt(caveat)
    scores = task.score_answers(models["after"], doubt)
    write_answer_scores(run, scores, doubts)
    return scores


def _usual_device(path: Path) -> str:
    return "cpu" if RunDir(path).world.device == "cpu" else "auto"


def open_models(path: Path, device: str) -> tuple["OpenGenerative", dict[str, Any]]:
    task = RunDir(path).inherited.task
    if not isinstance(task, Generative):
        raise ConfigError(f"`task: {task.type}` writes no text", "use a run of `task: generative`")
    learner, trained = open_trained(path, device)
    return cast("OpenGenerative", learner.task), {"before": learner.facts.init, "after": trained}
