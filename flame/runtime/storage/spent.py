"""The privacy that a trained model has spent. Its file records it, so a copy keeps it."""

import json
from contextlib import suppress
from pathlib import Path

from safetensors import SafetensorError, safe_open

from flame.config.checks.privacy import summary
from flame.config.condition import Condition
from flame.folders import weights_file
from flame.policies.aggregate.dp import ORDERS, DpMean, renyi_divergence
from flame.roles.accountant import Accountant
from flame.store.rundir import RunDir, is_run
from flame.tasks.task import Facts

KEY = "flame.renyi_divergence"


def spent_metadata(facts: Facts, accountant: Accountant | None) -> dict[str, str] | None:
    """Return the metadata of a model file. A run that isn't private passes on what it got."""
    spent = accountant.spent.tolist() if accountant else facts.spent
    return {KEY: json.dumps(spent)} if spent else None


def spent_before(condition: Condition) -> tuple[float, ...]:
    """Return what the model of `start_from` has spent, for `Facts.spent`.

    A model that says nothing counts as public. A private run then gets zeros rather than nothing,
    so that it still draws other noise than a run from the task's own weights.
    """
    if condition.start_from is None:
        return ()
    path = weights_file(condition.start_from)
    recorded = None
    with suppress(SafetensorError), safe_open(path, "numpy") as file:  # it may be of `torch.save`
        recorded = (file.metadata() or {}).get(KEY)
    if recorded is not None:
        return tuple(json.loads(recorded))
    if not isinstance(condition.aggregate, DpMean):
        return ()
    return _spent_by_run(path.parent) or (0.0,) * len(ORDERS)


def _spent_by_run(folder: Path) -> tuple[float, ...]:
    """Return a bound from the condition of a private run whose model file doesn't record one."""
    run = RunDir(folder) if is_run(folder) else None
    if run is None or run.verdict is None or not isinstance(run.condition.aggregate, DpMean):
        return ()
    each = renyi_divergence(1.0, run.condition.aggregate.noise_multiplier)
    return tuple((run.verdict.commits * each).tolist())


def spent_in_words(path: Path, condition: Condition, commits: int) -> str:
    """Return the privacy spent, for the last line of a run; empty if it made no private model."""
    if not isinstance(condition.aggregate, DpMean) or not commits:
        return ""
    rounds = RunDir(path).telemetry.frame("agg_round", "epsilon", "sampling_rate", "only_noise")
    spent, rate, _ = rounds.max().row(0)
    return summary(condition, spent, rate or 1.0, int(rounds["only_noise"].sum()))
