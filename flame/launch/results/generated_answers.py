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


def answers(path: Path, count: int) -> list[dict[str, str]]:
    """Return `prompt`, `reference`, `before` and `after` of some test rows. Raises ConfigError."""
    task, models = open_models(path)
    return task.answers(count, **models)


def score_answers(path: Path, warn: Callable[[str], None]) -> dict[str, float]:
    """Score what the last model writes, and keep that with the run. Raises ConfigError."""
    run = RunDir(path)
    if isinstance(run.inherited.task, Generative) and run.inherited.task.text:
        raise ConfigError("plain `text` has no answers to score", "give `prompt` and `answer`")
    task, models = open_models(path)
    doubts: list[str] = []

    def doubt(text: str) -> None:
        doubts.append(text)
        warn(text)

    if caveat := server_model_caveat(path):
        doubt(caveat)
    scores = task.score_answers(models["after"], doubt)
    write_answer_scores(run, scores, doubts)
    return scores


def open_models(path: Path, device: str | None = None) -> tuple["OpenGenerative", dict[str, Any]]:
    """device: by default a GPU, if the run used one and this host has one."""
    run = RunDir(path)
    task, device = run.inherited.task, device or ("cpu" if run.world.device == "cpu" else "auto")
    if not isinstance(task, Generative):
        raise ConfigError(f"`task: {task.type}` writes no text", "use a run of `task: generative`")
    learner, trained = open_trained(path, device)
    return cast("OpenGenerative", learner.task), {"before": learner.facts.init, "after": trained}
