"""The scores of a run's last model: of what it has written, and its evaluation, `final.json`, where
its records lack that.

It is no record, since a run that is extended takes all records over.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
import polars as pl
from pydantic import TypeAdapter, ValidationError

from flame.core.computations import Evaluated
from flame.errors import TelemetryError
from flame.store.rundir import RunDir, RunDirError
from flame.system.durable_files import replacing, write_durably
from flame.telemetry.checksums import intact
from flame.telemetry.reader import quick_frame

NAME = "final.json"


def write_final(run: Path, evaluated: Evaluated, version: int, stamp_ns: int) -> None:
    row = vars(evaluated) | {"metrics": orjson.dumps(evaluated.metrics).decode()}
    write_durably(run / NAME, orjson.dumps(row | {"version": version, "stamp_ns": stamp_ns}))


def with_final(run: RunDir, evaluations: pl.DataFrame) -> pl.DataFrame:
    """Return the records `agg_eval` with that as the last, if it exists. Raises TelemetryError."""
    for file in intact(run.path, NAME) if run.ended else ():
        try:
            final = pl.from_dicts([orjson.loads(file.read_bytes())], evaluations.schema)
        except OSError, ValueError:
            raise TelemetryError(f"`{file}` can't be read; use a good copy of the run") from None
        return pl.concat([evaluations.filter(pl.col("version") < final["version"][0]), final])
    return evaluations


def last_evaluation(run: RunDir) -> dict[str, Any]:
    """Return the evaluation that tables show, quickly; empty if none came after a round.

    Raises TelemetryError.
    """
    evaluations = with_final(run, quick_frame(run.path, "agg_eval").sort("_seq"))
    if not evaluations["version"].last():
        return {}
    last = evaluations.row(-1, named=True)
    return last | {"metrics": orjson.loads(last["metrics"] or "{}")}


# ---- The file with the scores of what a run's last model has written.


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
