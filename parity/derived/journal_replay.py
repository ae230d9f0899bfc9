"""The replay of a run's journals, which `replay_identity` and the explainer share.

A replay computes every update that the run hasn't stored, which can take as long as the run did.
That is worth it only if there is something to find: a difference, or the effect of changed code.
"""

from flame.store.replay_outcomes import CorruptFile, NodeReplay, OtherSchema
from parity.derived.code_changes import edits_since
from parity.run_pair import Pair, Run

WOULD_TRAIN = "a replay would train again, and is left to `flame replay`"


def why_not_replayed(run: Run) -> str | None:
    """Return why a run can't be replayed here, or shouldn't be; else None."""
    if run.why_not_runnable or run.may_train or run.derived(edits_since):
        return run.why_not_runnable
    return WOULD_TRAIN if run.replayer.lacks_results(run.dir.path) else None


def allow_training(pair: Pair) -> bool:
    """Let replays of this pair train from now on. Returns whether one was waiting for that."""
    spared = [run for run in pair.runs if why_not_replayed(run) == WOULD_TRAIN]
    for run in spared:
        run.may_train = True
    return bool(spared)


def replay_nodes(run: Run) -> list[NodeReplay]:
    """Replay the journal of each node, once.

    A journal that was written by another version of flame is skipped, and so is that of a run whose
    plug-ins aren't here.
    """
    why = why_not_replayed(run)
    return [NodeReplay("aggregator", skipped=why)] if why else run.derived(_replay)


def _replay(run: Run) -> list[NodeReplay]:
    try:
        return run.replayer.replay(run.dir.path)
    except OtherSchema as error:
        return [NodeReplay("aggregator", skipped=str(error))]


def replayed_if_readable(run: Run) -> list[NodeReplay]:
    """Return `replay_nodes(run)`, or nothing if a journal is corrupt: `replay_identity` says so."""
    try:
        return replay_nodes(run)
    except CorruptFile:
        return []
