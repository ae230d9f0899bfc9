"""What a script is told after a run: a bad ending, and what the trial couldn't show about the costs
and a user's method.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path

import polars as pl

from flame.config.condition import Condition
from flame.launch.preflight.checks.trial_findings import declare_steps, sparse_warning
from flame.launch.progress_ui import Ui
from flame.launch.run_result import Run
from flame.methods.algorithm import Algorithm, Scheduler
from flame.runtime.storage.trained_model import read_frozen
from flame.store.files.caveats import mistimed_by
from flame.store.files.cost_audit import doubts_on_costs, read_audit
from flame.store.rundir import RunDir
from flame.system.warning import Doubt, Notice, ScoreCaveat, inform, tell
from flame.tasks.task import Facts


def warnings_after(path: Path, condition: Condition, facts: Facts) -> Iterator[str | Doubt]:
    """Yield what makes the run's time or score misleading."""
    method = condition.method
    yield from doubts_on_costs(run := RunDir(path))
    ends = run.telemetry.frame("run_end", "with_fewer", "by_accident").drop_nulls("with_fewer")
    for how, by_accident in ends.rows():
        if by_accident or condition.deadline_s is None:
            yield f"the run {how}"
        else:  # whoever plans departures and a deadline has allowed for short rounds
            inform(f"the run {how}")
    if not condition.has_users_method:
        return
    telemetry = RunDir(path).telemetry
    jobs = telemetry.frame("trainer_round")
    if jobs["sent_sparse"].any() or telemetry.frame("run_end")["sent_sparse"].any():
        yield sparse_warning(condition)
    # The server has charged a reported effort, or has said that it couldn't.
    passes, timed = pl.col("effort").struct.field("passes"), pl.col("timed_steps")
    is_reported = passes.is_not_null() if condition.hardware else (passes < timed).fill_null(False)
    mistimed = jobs.filter(timed.is_not_null() & ~is_reported)
    is_settled = (mistimed["version"] == 0).any()  # the trial has said it
    if condition.hardware:  # what all jobs do was counted, and an audit has met the others
        is_settled = mistimed.height == jobs.height or bool(read_audit(path))
    if mistimed.height and not is_settled:
        first = mistimed.row(0, named=True)
        what = (
            f"{mistimed.height} of {jobs.height} assignments took other steps than their modelled"
            f" time stands for, such as {first['steps']} for {first['timed_steps']:g} on"
            f" `{first['trainer']}`"
        )
        charged = jobs["timed_steps"].fill_null(jobs["steps"]).sum()
        yield mistimed_by(
            float(jobs["steps"].sum()), float(charged), what, declare_steps(condition)
        )
    if isinstance(method, Algorithm) and type(method).evaluate is Algorithm.evaluate:
        step_norms = telemetry.frame("agg_round")["grad_norm"].drop_nulls()
        if len(step_norms) and (step_norms == 0).all() and not _has_merged(path, facts):
            yield ScoreCaveat(_untrained(method, jobs["delta_norm"]))


def _has_merged(path: Path, facts: Facts) -> bool:
    """Whether the algorithm has changed frozen weights instead, as FLoRA does."""
    losses = RunDir(path).telemetry.frame("agg_eval")["loss"]
    return bool(read_frozen(path, facts)) and (len(losses) < 2 or losses.n_unique() > 1)


def _untrained(method: Algorithm, reply_norms: pl.Series) -> str:
    """Name the function that has left the model as it was."""
    from flame.methods.algorithm.hidden_state import reach_of

    own, so = reach_of(type(method)).methods, "so the curve scores the untrained model"
    are_unchanged = len(reply_norms) > 0 and reply_norms.eq_missing(0).all()
    if ("combine" in own or isinstance(method, Scheduler)) and not are_unchanged:
        return (
            f"`combine` of `method: {method.type}` never changed `server.weights`, {so}; return"
            " the true `score` from `evaluate`"
        )
    what = f"`fit` of `method: {method.type}` always returned the weights that it was sent, {so}"
    if "fit" not in own or not method.lr:
        return f"{what}; set an `lr` above 0"
    return f"{what}; train `client.model`, or give a copy's weights to `client.load`"


# ---- Tells a script, by the log, that a run didn't get to its last round.
#
# A warning would fail gates that expect such an ending. A crash is logged where it happens.


BAD = ("STARVED", "DIVERGED", "WALL_CEILING")


def log_ending(run: Run, ui: Ui) -> None:
    """Log a bad ending, unless the display has its own way to show it."""
    has_own = (getattr(type(ui), name, None) != vars(Ui)[name] for name in ("ended", "on_notice"))
    if run.verdict in BAD and not any(has_own):
        how = _in_words(run.verdict, run.commits, run.reason)
        tell(Notice(f"the run `{run.path}` has ended as {how}", topic="verdict"))


def log_endings(runs: Sequence[RunDir]) -> None:
    """Log one line for the bad endings of a study."""
    ends = {run.path: end for run in runs if (end := run.verdict) and end.verdict in BAD}
    if ends:
        path, end = next(iter(ends.items()))
        inform(
            f"{len(ends)} of {len(runs)} runs have ended badly, such as `{path}` as"
            f" {_in_words(end.verdict, end.commits, end.reason)}"
        )


def _in_words(verdict: str, commits: int, reason: str) -> str:
    first_line = reason.partition("\n")[0]
    return f"{verdict} after {commits} rounds: {first_line}"
