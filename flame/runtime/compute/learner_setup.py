"""Creates the `Learner` of a condition: loads its model and data, and checks the method on them."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from time import perf_counter

import numpy as np

from flame.config.condition import Condition
from flame.config.world import World
from flame.errors import ConfigError
from flame.hardware.counted_work import CountedWork
from flame.runtime.compute.evaluation import keep_aside
from flame.runtime.compute.learner import Learner
from flame.runtime.compute.learner_checks import check_learner, check_scored_rows
from flame.runtime.compute.task_setting import setting_of
from flame.runtime.storage.trained_model import read_start, spent_before
from flame.tasks.generators import seeded
from flame.tasks.label_counts import MAX_CLASSES, label_counts
from flame.tasks.task import OpenTask
from flame.tasks.torch_mode import TorchMode, with_gradients


@with_gradients()
def open_learner(
    condition: Condition,
    *,
    prefix_cache: bool = True,
    device: str = "cpu",
    task: OpenTask | None = None,
    hosted: Sequence[str] | None = None,
    shared: Path | None = None,
    work: CountedWork | None = None,
    matmul_precision: str | None = None,
) -> Learner:
    """Load and check a condition's model and data, and return the learner that computes on them.

    task: a loaded task to reuse, for a condition that differs only in its policies.
    hosted: the clients whose data this process loads; None for all.
    shared: a folder through which the processes of a run share frozen weights.
    work: the operations of a job, if the run has counted them.
    matmul_precision: as in `World`.

    Raises ConfigError if data, model or device is missing or doesn't match, ArithmeticError if the
    method can't work on the task.
    """
    setting = setting_of(condition, device, prefix_cache=prefix_cache, hosted=hosted)
    where, tf32 = task.facts.device if task else setting.device, condition.tf32 != "off"
    mode = TorchMode(where, condition.threads, tf32, matmul_precision=matmul_precision)
    started = perf_counter()
    opened = task or mode.compute(partial(condition.task.open, setting), opening=True)
    opening_s, mode.products = perf_counter() - started, opened.products
    if shared is not None:
        opened.share_frozen(shared)

    at_hand = hosted if hosted is not None and opened.has_client_data else condition.nodes
    if task is None and at_hand:
        check_scored_rows(condition, opened, at_hand[0])
    task = task or keep_aside(opened, condition)
    facts = task.facts
    if condition.start_from is not None:
        init = read_start(condition.start_from, facts, opened, mode.warnings.append)
        facts = replace(facts, init=init, spent=spent_before(condition))
    facts = replace(facts, bins=condition.method.bins(min(facts.samples.values())), work=work)

    learner = Learner(condition, task, facts, mode, at_hand, opening_s)
    check_learner(learner)
    return learner


def opener_for(
    condition: Condition, world: World, work: CountedWork | None = None
) -> partial[Learner]:
    """Return `open_learner` with a world's settings, which a call may still override."""
    return partial(
        open_learner,
        condition,
        prefix_cache=world.prefix_cache,
        device=world.device,
        work=work,
        matmul_precision=world.matmul_precision,
    )


def count_labels(learner: Learner) -> None:
    """Count each client's samples by class, if the system model wants that. Raises ConfigError."""
    if not getattr(learner.condition.system_model, "wants_labels", False):
        return
    with seeded(0):  # a dataset may draw while it reads
        found = label_counts(learner.task, learner.condition.nodes)
    if found is None or found[0][0] < 0 or found[0][-1] >= MAX_CLASSES:
        raise ConfigError(
            "the `system_model` has `wants_labels`, but the task's samples have no classes that"
            " are numbered from 0",
            "remove it",
        )
    classes, counts = found
    labels = np.zeros((len(counts), classes[-1] + 1), np.int64)
    labels[:, classes] = counts
    learner.facts = replace(learner.facts, labels=labels)
