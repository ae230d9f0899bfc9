"""Finds out whether a stored run's code still gives its results, whatever that code reads.

Each finished run has one job computed again. The whole first round also shows the server's code and
the evaluation. It is computed if that costs under a tenth of the arm: for its first run, and then
for any that is older than all which have agreed, as after a study that was only partly made again.
"""

from contextlib import closing

from flame.launch.preflight.preparing import PreparedRun
from flame.launch.preflight.trial.beginning import can_repeat, repeat_beginning
from flame.store.identity import Differences
from flame.store.rundir import RunDir
from flame.system.one_call import taken_once
from flame.tasks.guarded_files import guarding_files
from flame.tasks.task import PLAIN

FEWEST_ROUNDS = 10


def other_beginning(run: RunDir, prepared: PreparedRun, found: Differences, seeds: int) -> str:
    """Say how a finished run began otherwise; empty if it didn't, or if that can't be told."""
    if not can_repeat(run, prepared.learner, found):
        return ""
    if run.condition.kernels == PLAIN and prepared.learner.facts.kernels not in (None, PLAIN):
        prepared.close()  # `auto` keeps such a run, but doesn't have its bits
        condition = prepared.condition.model_copy(update={"kernels": PLAIN})
        with closing(PreparedRun(condition, prepared.world, {})) as plain:
            return other_beginning(run, plain, found, seeds)
    rounds = run.verdict.cycles if run.verdict else 0
    arm = prepared.condition.model_dump_json(exclude={"seed"})
    oldest_agreed = taken_once(other_beginning, dict[str, str])
    is_oldest = run.path.name <= oldest_agreed.get(arm, run.path.name)  # names begin with the time
    is_whole = is_oldest and rounds * seeds > FEWEST_ROUNDS
    with guarding_files():  # no later round would save them again
        notes = repeat_beginning(run, prepared.condition, prepared.learner, one_job=not is_whole)
    if is_whole and not notes.other_beginning:
        oldest_agreed[arm] = run.path.name
    return notes.other_beginning
