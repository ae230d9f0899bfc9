"""Gives a built-in task the `adapt`, `loss` and `metrics` of a user's subclass."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import numpy as np
import torch
from torch import Tensor, nn

from flame.tasks.built_in_base import BuiltInTask
from flame.tasks.generators import seeded
from flame.tasks.pytorch.autoconfig.declarations import declarations_of
from flame.tasks.pytorch.autoconfig.inferred_defaults import PROBED, PROBED_IF_LARGE
from flame.tasks.pytorch.autoconfig.label_formats import LabelSummary
from flame.tasks.pytorch.autoconfig.loss_checks import untrained_weights
from flame.tasks.pytorch.autoconfig.loss_probe import Probe
from flame.tasks.pytorch.autoconfig.loss_reduction import find_reduction
from flame.tasks.pytorch.autoconfig.metric_choice import Scorer
from flame.tasks.pytorch.autoconfig.summary_line import summary_of
from flame.tasks.pytorch.evaluation.batch_loop import batch_size, evaluate
from flame.tasks.pytorch.flat_weights import is_hollow
from flame.tasks.pytorch.nested_tensors import digest
from flame.tasks.pytorch.task import TorchTask
from flame.tasks.pytorch.user_calls import UserTask
from flame.tasks.task import Rows

Adapt = Callable[[nn.Module], nn.Module]


def adapt_of(task: BuiltInTask) -> Adapt | None:
    """Return the task's own `adapt`, which then raises only ConfigError; None if it has none."""
    return partial(_adapted, UserTask(task, BuiltInTask)) if task._defines("adapt") else None


def _adapted(task: UserTask, model: nn.Module) -> nn.Module:
    adapted = task.call("adapt", model)
    if not isinstance(adapted, nn.Module):
        raise task.wrong("has an `adapt` that returns no module", "end it with `return model`")
    if not any(each.requires_grad for each in adapted.parameters()):
        raise task.wrong("has an `adapt` that leaves nothing to train", "unfreeze a parameter")
    return adapted


def extended(opened: TorchTask, task: BuiltInTask) -> TorchTask:
    """Return the open task with what the subclass has defined. Raises ConfigError."""
    opened.is_built_in = True
    if task._defines("loss") or task._defines("metrics"):
        with seeded(0), opened.model.device.keep_generator():
            _use_own_functions(opened, UserTask(task, BuiltInTask))
    if task._defines("adapt") and not is_hollow(opened.parameters.flat):
        # The checkpoint no longer says what is frozen.
        frozen = (each for each in opened.model.module.parameters() if not each.requires_grad)
        before = torch.tensor([*opened.facts.model.encode()])
        opened.facts = replace(opened.facts, model=digest([before, *frozen]))
    return opened


def _use_own_functions(opened: TorchTask, task: UserTask) -> None:
    model, facts = opened.model, opened.facts
    usual, rows = summary_of(model, facts.layout.size), _probed_rows(opened)
    model.loss, model.metrics, model.passes_logits = task.own("loss"), task.own("metrics"), True
    if model.loss:
        _settle_loss(opened, task, rows)
    if model.metrics and not is_hollow(opened.parameters.flat):
        facts = replace(facts, score=_name_of_score(opened, task, rows))
    own = summary_of(model, facts.layout.size, facts.score)
    opened.facts = replace(facts, summary=facts.summary.replace(usual, own))


def _probed_rows(opened: TorchTask) -> Rows:
    rows = np.resize(np.random.default_rng(0).permutation(opened.data.test()[0]), PROBED)
    fit = batch_size(opened.model, opened.data.read(rows[:2]))
    return rows if fit >= 2 * PROBED else rows[:PROBED_IF_LARGE]


def _settle_loss(opened: TorchTask, task: UserTask, rows: Rows) -> None:
    """Check the loss, and find how those of batches add up to that of the test set."""
    model, declared = opened.model, declarations_of(task)
    with task.blame("`loss`"):
        with torch.no_grad():
            losses = opened.objective(rows).forward()[1]
        if not isinstance(losses, Tensor) or losses.shape not in ((), (len(rows),)):
            what = f"has a `loss` of the shape {list(losses.shape)} for {len(rows)} samples"
            raise task.wrong(what, "return the loss of each sample, or that of the batch")
        model.has_sample_losses = bool(losses.dim())
        if is_hollow(losses):
            return
        samples = opened.data.read(rows)
        probe, labels = Probe(model, samples), LabelSummary([samples.y], (), is_complete=False)
        if untrained := untrained_weights(model, task.task, probe.outputs, probe.y):
            opened.doubts += (untrained,)
        weights = Scorer(probe, labels, declared).by_loss().class_weights
        model.reduction, doubt = find_reduction(
            model, opened.data.read, rows, weights, declared.loss_reduction
        )
    if doubt:
        opened.doubts, model.mixes_samples = (*opened.doubts, doubt), True


def _name_of_score(opened: TorchTask, task: UserTask, rows: Rows) -> str:
    read = opened.data.read
    try:
        return evaluate(opened.model, lambda: [read(rows)])[0]
    except Exception:  # user code may raise anything, as an AUC does for rows of one class
        batches = opened.eval_batches(opened.data.test()[0])
    with task.blame("`metrics`"):
        return evaluate(opened.model, lambda: map(read, batches))[0]
