"""The file with the scores of what a run's last model has written."""

from collections.abc import Sequence
from dataclasses import dataclass

from pydantic import TypeAdapter, ValidationError

from flame.store.rundir import RunDir, RunDirError
from flame.system.durable import replacing

ANSWERS_FILE = "answers.json"
ANSWER_SCORES = ("exact_match", "strict_match", "f1", "rouge_l")


@dataclass(frozen=True)
class StoredAnswerScores:
    """commits: of the model that was scored. A run that goes on leaves that model behind."""

    commits: int
    scores: dict[str, float]
    doubts: Sequence[str] = ()


def write_answer_scores(run: RunDir, scores: dict[str, float], doubts: Sequence[str] = ()) -> None:
    """Keep the scores of a run that has ended, and the warnings about them."""
    verdict = run.verdict_of_training
    assert verdict is not None
    stored = StoredAnswerScores(verdict.commits, scores, doubts)
    with replacing(run.path / ANSWERS_FILE) as temporary:
        temporary.write_bytes(TypeAdapter(StoredAnswerScores).dump_json(stored))


def read_answer_scores(run: RunDir) -> StoredAnswerScores:
    """Return scores and warnings; none if the last model wasn't scored. Raises RunDirError."""
    file, unscored = run.path / ANSWERS_FILE, StoredAnswerScores(0, {})
    if not file.exists() or run.verdict is None:
        return unscored
    try:
        stored = TypeAdapter(StoredAnswerScores).validate_json(file.read_bytes())
    except OSError, ValidationError:
        raise RunDirError(f"`{file}` is damaged; `run.score_answers()` writes it again") from None
    return stored if stored.commits == run.verdict.commits else unscored
