"""The lazy data that a run has used. They are hashed at its end, and before it is reused.

Which clients a run draws isn't known before, and the data of all may be too large to read.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Protocol, cast, runtime_checkable

from flame.config.condition import Condition
from flame.config.rounds import pools_samples
from flame.store.provenance import Origin, origin_of
from flame.store.rundir import RunDir
from flame.tasks.task import OpenTask


@runtime_checkable
class LazyData(Protocol):
    """An open task whose other digests may have only a sample of its data."""

    def lazy_functions(self) -> list[str]:
        """After those digests, name the user's functions whose data they haven't read in full."""

    def whole_digest(self, function: str, clients: Sequence[int] | None) -> str:
        """Digest all rows of such a function, or those of some clients. Empty if they vary."""


def not_yet_hashed(task: OpenTask | LazyData) -> dict[str, str]:
    """Return `Origin.used` for a run that starts."""
    return dict.fromkeys(task.lazy_functions(), "") if isinstance(task, LazyData) else {}


def record_used_data(
    path: Path, names: Sequence[str], task: OpenTask, condition: Condition
) -> None:
    """names: the task's functions whose data are lazy."""
    clients = _used_clients(run := RunDir(path), condition)
    digests = _digests(task, condition, names, clients)
    replace(origin_of(run), used=digests, used_clients=clients).write(path)


def with_used_data(
    now: Origin, before: Origin, task: OpenTask | LazyData, condition: Condition
) -> Origin:
    """Add today's digests of the data that a stored run has hashed."""
    names = [name for name in now.used if before.used.get(name)]
    return replace(now, used={**now.used, **_digests(task, condition, names, before.used_clients)})


def _used_clients(run: RunDir, condition: Condition) -> list[int] | None:
    """Return None for most of them. Then all are hashed, and the runs of a study share that."""
    frame = run.telemetry.frame
    names = {*frame("agg_round", "cohort")["cohort"].explode().struct.field("trainer")}
    names.update(frame("dispatch", "trainer")["trainer"])
    names.update(frame("poll", "trainers")["trainers"].explode())
    clients = [number for number, name in enumerate(condition.nodes) if name in names]
    return clients if 2 * len(clients) <= condition.clients else None


def _digests(
    task: OpenTask | LazyData,
    condition: Condition,
    names: Sequence[str],
    clients: Sequence[int] | None,
) -> dict[str, str]:
    lazy, settings = cast(LazyData, task), condition.eval
    clients = None if condition.fine_tune or settings.unseen else clients
    scores_all = (
        settings.held_out_after == "evaluation" and not condition.method.has_personal_models
    )
    reads_all = pools_samples(condition) or settings.train_set or settings.validation
    trained = None if reads_all or (scores_all and settings.held_out) else clients
    tested = None if scores_all else clients
    return {
        name: lazy.whole_digest(name, tested if name == "client_test" else trained)
        for name in names
    }
