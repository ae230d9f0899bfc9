"""Scores the last model of a run, if no round has, in the launcher of any world."""

from pathlib import Path

from flame.core.computations import Evaluate, Evaluated, EvaluateServer
from flame.launch.preflight.preparation import PreparedRun
from flame.methods.algorithm import Algorithm
from flame.roles.stop_rules import divergence
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_setup import opener_for
from flame.runtime.storage.trained_model import NAME as MODEL
from flame.runtime.storage.trained_model import SERVER_STATE, read_weights
from flame.store.files.counted_work import read_work
from flame.store.files.final_scores import NAME as FINAL
from flame.store.files.final_scores import write_final
from flame.store.rundir import GOOD, RunDir
from flame.tasks.toy import EVAL_ROWS, Toy
from flame.tensors import safetensors_codec


def lacks_last_score(run: RunDir) -> bool:
    """Whether `eval.every` has skipped the last round of a run, and nothing has scored it since."""
    end, every = run.verdict, run.condition.eval.every
    is_skipped = end is not None and end.verdict in GOOD and every > 1 and end.commits % every > 0
    return is_skipped and not (run.path / FINAL).exists()


def score_last_model(path: Path, prepared: PreparedRun, *, is_kept: bool = False) -> str | None:
    """Write the scores into a run that has ended, unless its records have them. Returns why
    the model has diverged, if it has.

    is_kept: its verdict can't change any more, so it stays as it is if that proves wrong.
    """
    condition, frame = prepared.condition, RunDir(path).telemetry.frame
    commits = frame("agg_round").filter("committed")
    # A model exists only after the server's own work.
    stamps = commits["ready_ns"].fill_null(commits["stamp_ns"] + commits["server_ns"].fill_null(0))
    version, rows = len(stamps), condition.eval.rows if condition.eval.final else None
    if not version or (rows is None and version in frame("agg_eval")["version"]):
        return None
    learner = (
        prepared.learner
        if rows is None and prepared.world.kind == "sim"
        else _new_learner(path, prepared)
    )
    request = Evaluate(version, read_weights(path / MODEL, learner.facts))
    if isinstance(condition.method, Algorithm):
        file = path / SERVER_STATE
        state = safetensors_codec.unpack(file.read_bytes()) if file.exists() else {}
        request = EvaluateServer(version, request.weights, state=state, stamp=stamps[-1])
    evaluated = learner.run(request)
    learner.task.rewind()
    assert isinstance(evaluated, Evaluated)
    why = divergence(evaluated, version, condition)
    if not (why and is_kept):
        write_final(path, evaluated, version, stamps[-1])
    return why


def _new_learner(path: Path, prepared: PreparedRun) -> Learner:
    condition, world = prepared.condition, prepared.world
    prepared.close()  # the model may be large
    # The toy makes as many test rows as it is asked for.
    rows = max(condition.eval.rows or 0, EVAL_ROWS) if isinstance(condition.task, Toy) else None
    rows = rows if condition.eval.final else condition.eval.rows
    scored = condition.model_copy(update={"eval": condition.eval.model_copy(update={"rows": rows})})
    work = read_work(path, is_counted=condition.counts_work)
    return opener_for(scored, world, work)(prefix_cache=False, hosted=())
