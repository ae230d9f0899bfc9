"""Settles what a `flame.Task` doesn't declare, on a batch of its test set.

calling     whether the module takes the labels, and computes its own loss
scoring     which output predicts which labels, verified against the loss
reduction   what the loss of a batch is a mean or a sum over
batching    how batches are joined, and whether their size matters
"""

import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain, permutations
from math import isclose, isnan
from typing import Any

import numpy as np
import torch
from torch import Tensor

from flame.errors import ConfigError
from flame.system.warning import Doubt, ScoreCaveat
from flame.tasks.generators import seeded
from flame.tasks.pytorch.autoconfig.call_signature import ModelCaller
from flame.tasks.pytorch.autoconfig.declarations import declarations_of, line
from flame.tasks.pytorch.autoconfig.label_formats import LabelSummary
from flame.tasks.pytorch.autoconfig.loss_probe import Probe
from flame.tasks.pytorch.autoconfig.loss_reduction import (
    default_reduction,
    find_reduction,
    parts_of,
)
from flame.tasks.pytorch.autoconfig.metric_choice import Scorer, Scoring, holds_probabilities
from flame.tasks.pytorch.data.datasets import UserData
from flame.tasks.pytorch.data.samples import LABELS, Samples
from flame.tasks.pytorch.evaluation.batch_loop import batch_size, evaluate
from flame.tasks.pytorch.evaluation.criteria import (
    Binary,
    Classes,
    Criterion,
    Regression,
    logits_of,
    predictions,
)
from flame.tasks.pytorch.evaluation.default_metrics import Defaults
from flame.tasks.pytorch.evaluation.output_concatenation import Joiner
from flame.tasks.pytorch.model import Model, are_bytes, returned_loss
from flame.tasks.pytorch.nested_tensors import at_path, tensors
from flame.tasks.pytorch.task import SPAN
from flame.tasks.pytorch.user_calls import UserTask
from flame.tasks.task import Rows

PROBED, PROBED_IF_LARGE = 16, 3
"""Rows of the batch on which inferences are verified. `loss_reduction` cuts it into parts."""


class InferredDefaults:
    """Sets up the caller's `Model`.

    labels: those that stand for each dataset, by its name.
    """

    def __init__(
        self, task: UserTask, caller: ModelCaller, data: UserData, labels: dict[str, list[Any]]
    ) -> None:
        self._task, self._caller, self._data = task, caller, data
        self._declared = declarations_of(task)
        self._has_labels = next(iter(labels.values()))[0] is not None
        ignored = self._declared.ignored_label
        self._ignored: tuple[float, ...] = () if ignored is None else (ignored,)
        blocks = {name: [y for y in own if isinstance(y, Tensor)] for name, own in labels.items()}
        self._shares = blocks.pop(_name_of_shares(blocks), [])
        self._probed = [*blocks][-1]
        numbered = [*chain.from_iterable(blocks.values())]
        is_complete = data.is_in_memory and not self._shares
        self._labels = LabelSummary(numbered, self._ignored, is_complete=is_complete)
        self.model.defaults = self._defaults()
        self.trains_another_output = False
        """Whether the default loss reads another output than `logits`, or else the first."""

    @property
    def model(self) -> Model:
        return self._caller.model

    def run(self, rows: dict[str, Rows], tried: dict[str, Samples], *, are_whole: bool) -> None:
        """Raises ConfigError.

        rows, tried: some samples of each dataset, the training set first.
        are_whole: they are batches as the run has them, since the task fails on others.
        """
        self._rows, self._tried, self._needs_whole_batches = rows, tried, are_whole
        self._scoring, self._others = Scoring(), list[str]()
        trained = self._find_loss(*next(iter(tried.items())))
        with seeded(0):
            probed = self._probed_rows()
            self._find_scoring(probed, trained)
            self.try_losses()
            with self._task.blame("a batch of several samples"):
                self._find_batching(probed)

    def warnings(self) -> list[str | Doubt]:
        """Return what couldn't be verified."""
        has_default_score = not self.model.metrics or self.model.defaults.has_scored
        doubts = self._scoring.doubts if has_default_score else []
        texts = [*doubts, *self._scoring.warnings]
        return [*(ScoreCaveat(t) if isinstance(t, str) else t for t in texts), *self._others]

    @torch.no_grad()
    def try_losses(self) -> None:
        """Raise ConfigError unless each dataset has a finite loss."""
        for name, samples in self._tried.items():
            losses = self._caller.finite_losses(name, samples)
        if self.model.loss:
            self.model.has_sample_losses = bool(losses.dim())

    def _probed_rows(self) -> Rows:
        """Return rows of the test set if it is here: the telling ones, then others, unsorted."""
        name, telling = self._probed, self._rows[self._probed]
        if self._needs_whole_batches:
            return telling
        number = int(telling[0]) // SPAN
        self._caller.outputs(name, self._tried[name])
        fit = batch_size(self.model, self._tried[name])
        others = np.random.default_rng(0).permutation(self._data.source(number).spread(PROBED))
        rows = np.concatenate([telling, number * SPAN + others])
        if fit >= 2 * PROBED:
            return np.resize(rows, PROBED)
        try:
            with torch.no_grad():
                alone = self._read(name, rows[:1])
                if self.model.loss:
                    self._caller.losses(name, alone, self._caller.outputs(name, alone))
        except ConfigError:  # such as after `squeeze()`; then no part may be a single row
            return np.resize(rows, PROBED // 2)
        return np.resize(rows, PROBED_IF_LARGE)

    def _read(self, name: str, rows: Rows) -> Samples:
        with self._task.blame(f"`{name}`"):
            return self._data.read(rows)

    def _defaults(self) -> Defaults:
        declared, labels = self._declared, self._labels
        kinds = {"classes": Classes(one_hot=True), "binary": Binary(), "values": Regression()}
        kind = declared.label_kind or "values"
        if declared.label_kind is None and self.model.loss and not labels.odd:
            kind = "classes" if labels.are_rows_one_hot() else "binary"
        floats: Criterion = kinds.get(kind, Regression())
        has_probabilities = declared.output_kind == "probabilities"
        return Defaults(floats, declared.prediction_output, self._ignored, has_probabilities)

    def _find_loss(self, name: str, samples: Samples) -> Any:
        """Find out how the module is called, and whether it computes the loss.

        Returns its outputs in training mode; None if it fails there.
        """
        model, caller = self.model, self._caller
        outputs = caller.find_call(name, samples, self._has_labels)
        may_return_loss = model.labels_as or not self._has_labels
        if model.loss is None and may_return_loss and returned_loss(outputs) is not None:
            model.loss = returned_loss
        has_loss = isinstance(samples.y, Tensor) and self._has_labels
        if model.loss is not None:
            try:
                caller.losses(name, samples, outputs)
            except ConfigError:
                has_loss = False
            else:
                has_loss = True
        trained = caller.find_training_call(name, samples, has_loss)
        is_detector = model.labels_in_training or not has_loss
        if model.loss is None and is_detector and returned_loss(trained) is not None:
            model.loss, has_loss = returned_loss, False
        model.loss_in_training = bool(model.loss and trained is not None and not has_loss)
        model.set_mode(False)
        if model.loss is None and not self._has_labels:
            raise self._task.wrong(
                f"has no labels in `{name}`, and its model returns no loss",
                f"return (x, y), call a column {' or '.join(LABELS)}, or define `loss`",
            )
        return trained

    def _find_scoring(self, rows: Rows, trained: Any) -> None:
        model, name = self.model, self._probed
        samples, model.criterion = self._read(name, rows), None
        if model.loss_in_training or not self._has_labels:
            return
        with self._task.blame(f"`model` on {samples.size} samples of `{name}`"):
            probe = Probe(model, samples)
        try:
            scorer = Scorer(probe, self._labels, self._declared)
            self._scoring = scorer.by_loss() if model.loss else scorer.without_loss()
        except ValueError as error:
            if model.loss:
                raise self._task.wrong(f"can't be scored: {error}", "correct that line") from None
            raise self._task.wrong(
                f"has no default loss for `{name}`: {error}",
                f"for a regression, declare {line('label_kind', 'values')} or make the targets"
                " floats. Make classes integers, with an output for each. Or define `loss`",
            ) from None
        if (reading := self._scoring.reading) is not None:
            model.criterion = self._with_shares(reading.criterion, probe.tensors[reading.path])
            if isinstance(reading.criterion, Regression):
                model.defaults.floats = Regression()
            model.prediction = reading.path or self._declared.prediction_output
            if model.loss is None:
                usual = logits_of(probe.outputs)
                self.trains_another_output = probe.tensors[reading.path] is not usual
                self._check_default_loss(probe, samples, trained)
                self._find_training_criterion(trained)
        self._check_bytes(samples)

    def _with_shares(self, criterion: Criterion, output: Tensor) -> Criterion:
        """Let classes be read from shares too, if the other dataset has those, as after MixUp."""
        if not isinstance(criterion, Classes) or criterion.shifted:
            return criterion
        if self.model.augments_labels:  # it may mix only some batches, so no trial can tell
            return replace(criterion, share_dims=output.dim())
        if not self._shares:
            return criterion
        shares = LabelSummary(self._shares, (), is_complete=False)
        fits = self._shares[0].dim() == output.dim() and shares.add_up_to_one(criterion.axis)
        return replace(criterion, share_dims=output.dim()) if fits else criterion

    def _check_default_loss(self, probe: Probe, samples: Samples, trained: Any) -> None:
        """Raise ConfigError if training mode has its predictions in another place."""
        model = self.model
        batches = [samples, *self._tried.values()]
        model.has_sample_losses = all(len(batch.y) == batch.size for batch in batches)
        if trained is None or isinstance(trained, Tensor):
            return
        wanted = predictions(probe.outputs, model.prediction)
        with suppress(AttributeError, LookupError, TypeError, ValueError):
            found = predictions(trained, model.prediction)
            axis = model.criterion.axis if isinstance(model.criterion, Classes) else None
            if found.dim() == wanted.dim() and (
                not axis or found.shape[axis] == wanted.shape[axis]
            ):
                return
        raise self._task.wrong(
            "has a `model` whose predictions in training mode aren't where they are in evaluation",
            f"say which output has them, as in {line('prediction_output', 1)}, or define `loss`",
        )

    def _find_training_criterion(self, trained: Any) -> None:
        model, criterion = self.model, self.model.criterion
        if trained is None or self._declared.output_kind is not None:
            return
        if isinstance(criterion, Classes | Binary) and criterion.probabilities:
            probe = Probe(model, next(iter(self._tried.values())), training=True)
            output = at_path(probe.outputs, model.prediction or ())
            path = next((path for path in probe.tensors if probe.tensors[path] is output), None)
            if path is not None and not holds_probabilities(probe, path, criterion):
                model.training_criterion = replace(criterion, probabilities=False)

    def _check_bytes(self, samples: Samples) -> None:
        both = all(any(map(are_bytes, tensors(each))) for each in (samples.x, samples.y))
        is_divided = self.model.byte_divisor == 255
        if both and is_divided and not self.model.criterion and self._labels.odd:
            self._others.append(
                "inputs and labels are pictures of bytes. The model gets inputs between 0 and 1,"
                " but `loss` gets the labels up to 255; divide them there, or give floats"
            )

    def _find_batching(self, rows: Rows) -> None:
        model, read, warning = self.model, self._data.read, None
        if model.loss is None:
            model.reduction = default_reduction(model, read(rows))
            if self._declared.loss_reduction == "sum":
                raise self._task.wrong(
                    f"has {line('loss_reduction', 'sum')}, but the default loss is a mean",
                    "remove that line, or define `loss`",
                )
        else:
            weights, declared = self._scoring.class_weights, self._declared.loss_reduction
            model.reduction, warning = find_reduction(model, read, rows, weights, declared)
            self._others += [warning] if warning else []
        if model.metrics:
            model.joiner = find_joiner(model, read, rows)
        is_known = warning is not None or self._declared.loss_reduction is not None
        dependences = [*batch_warnings(model, read, rows, checks_loss=not is_known)]
        model.mixes_samples = bool(dependences or warning)
        self._others += dependences


def _name_of_shares(labels: dict[str, list[Tensor]]) -> str:
    """Name the dataset whose labels have an axis of classes, if the other's are class numbers."""
    for (name, own), (_, other) in permutations(labels.items(), 2):
        if own and other and not other[0].is_floating_point():
            axes = [sum(size > 1 for size in each[0].shape[1:]) for each in (own, other)]
            shares = LabelSummary(own, (), is_complete=False)
            if axes[0] == axes[1] + 1 and any(map(shares.add_up_to_one, (1, -1))):
                return name
    return ""


# ---- Tries an evaluation in one batch and in several, which must give the same numbers.


Read = Callable[[Rows], Samples]


@torch.no_grad()
def find_joiner(model: Model, read: Read, rows: Rows) -> Joiner:
    """Return how the batches of this model and these data are joined."""

    def batch(samples: Samples) -> tuple[Any, Any]:
        return model.predict(model.place(samples.x), model.place(samples.y)), samples.y

    joiner, whole = Joiner(), batch(large := read(rows))
    for other in (parts_of(rows)[0], np.tile(rows, 2)):
        with suppress(Exception):  # user code may raise anything for a size that it never meets
            joiner.learn(batch(read(other)), whole, (len(other), large.size))
            break
    if any(labels.dim() > 1 for labels in tensors(large.y)):
        with suppress(Exception):  # a `collate` may fail on a single sample
            joiner.learn_fillers(large.y, [read(rows[at : at + 1]).y for at in range(len(rows))])
    if model.criterion and model.criterion.ignored:
        joiner.fillers.setdefault((1,), model.criterion.ignored[0])
    return joiner


def batch_warnings(model: Model, read: Read, rows: Rows, *, checks_loss: bool) -> Iterator[str]:
    """Yield why loss or score depend on `eval.batch_size`, if they do."""
    parts = parts_of(rows)
    whole, again, split = (_evaluated(model, read, cut) for cut in ([rows], [rows], parts))
    if whole is None or again is None or split is None or not _agree(whole, again, 0):
        return  # too few rows for the metric, or random draws
    tolerance = 5e-2 if model.is_half else 1e-3
    if checks_loss and not _agree(whole[:1], split[:1], tolerance):
        labels = [model.weight(read(some).y, len(some)) for some in (rows, *parts)]
        cause = "a sample's output or loss depends on its batch, or on how that is padded"
        if not isclose(labels[0], sum(labels[1:])):
            cause = "padded labels count; name the padding, as in `ignored_label = 0`"
        yield f"the test loss, and perhaps the score, depends on `eval.batch_size`: {cause}"
    elif model.metrics and not _agree(whole[1:], split[1:], tolerance):
        filler = next(iter(model.joiner.fillers.values()), -100)
        yield (
            "`metrics` depends on `eval.batch_size`. To join batches of different widths, flame"
            f" pads outputs with 0 and labels with {filler}, on the right; mask those positions"
        )


def _evaluated(model: Model, read: Read, batches: Sequence[Rows]) -> list[float] | None:
    """Return the loss, the score and the other metrics."""
    try:
        with warnings.catch_warnings(action="ignore"):  # about classes that these few samples lack
            found = evaluate(model, lambda: map(read, batches))[1]
    except Exception:  # user code may raise anything; the trial reports what matters
        return None
    return [found.loss, found.score, *(value or 0.0 for value in found.metrics.values())]


def _agree(ones: Sequence[float], others: Sequence[float], tolerance: float) -> bool:
    return all(
        isclose(one, other, rel_tol=tolerance, abs_tol=tolerance / 100) or isnan(one + other)
        for one, other in zip(ones, others, strict=False)
    )
