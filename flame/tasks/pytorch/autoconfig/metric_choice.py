"""Chooses which output is scored, and how. flame declares, verifies or asks.

Of the readings that fit the shapes and the task's declarations, it takes one that the task's loss
agrees with. If there is none, nothing is called accuracy: the score is the negative loss. A task
without a loss is trained and scored by the same criterion, so the two can't disagree; there flame
refuses where another reading would fit as well.

Of several outputs it takes `logits`, `out`, `output`, `prediction` or `pred`, else the only one
with an entry for each class. Shapes that fit only by broadcasting are refused.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from torch import Tensor

from flame.system.warning import Doubt, Refusal
from flame.tasks.pytorch.autoconfig.declarations import Declared, line
from flame.tasks.pytorch.autoconfig.label_format_check import (
    Verified,
    beyond_labels,
    has_same_loss,
    has_same_slopes,
    verify,
)
from flame.tasks.pytorch.autoconfig.label_formats import (
    LabelSummary,
    Reading,
    converted_readings,
    is_declared,
    kind_of,
    readings_of,
)
from flame.tasks.pytorch.autoconfig.loss_probe import Probe, last_step
from flame.tasks.pytorch.evaluation.criteria import (
    IGNORED,
    NAMES,
    Binary,
    Classes,
    Criterion,
    Regression,
    mismatch,
)
from flame.tasks.pytorch.nested_tensors import Path, at_path, name_of


@dataclass
class Scoring:
    """reading: None if there is no default score.

    doubts: about the score alone, which don't matter to a task with its own `metrics`.
    warnings: about what is trained.
    """

    reading: Reading | None = None
    class_weights: Tensor | None = None
    doubts: list[str | Doubt] = field(default_factory=list)
    warnings: list[str | Doubt] = field(default_factory=list)


class Scorer:
    """Finds the `Scoring` of a task from a probe."""

    def __init__(self, probe: Probe, labels: LabelSummary, declared: Declared) -> None:
        """Raises ValueError if the declared output doesn't exist."""
        self._probe, self._labels, self._declared = probe, labels, declared
        self._found = Scoring()
        self._fitting = partial(readings_of, labels=labels, kind=declared.label_kind)
        self._paths = sorted(probe.tensors, key=_rank)
        if declared.prediction_output is not None:
            self._paths = [_declared_path(probe, declared.prediction_output)]

    def without_loss(self) -> Scoring:
        """Choose the default loss too. Raises ValueError if none fits."""
        readings = self._readings(partial(self._fitting, has_loss=False))
        if not readings:
            raise self._mismatch()
        path = self._choose_output(readings)
        criteria = [reading.criterion for reading in readings if reading.path == path]
        criterion = self._choose_axis(path, criteria)
        if self._declared.ignored_label is not None:
            criterion = replace(criterion, ignored=(self._declared.ignored_label,))
        self._found.reading = Reading(path, self._default_criterion(path, criterion, criteria))
        return self._found

    def by_loss(self) -> Scoring:
        """Follow the task's own loss. Raises ValueError if the declared labels don't fit."""
        readings, found = self._readings(partial(self._fitting, has_loss=True)), self._found
        verified = self._choose_verified(readings)
        if verified is None and not self._probe.model.meters:  # they convert as the loss does
            verified = self._choose_verified(self._readings(converted_readings))
        if verified is None and not readings:
            if self._declared.label_kind:
                raise self._mismatch()
            return found
        if verified is not None:
            reading, found.class_weights = verified.reading, verified.class_weights
        elif self._declared.label_kind or self._probe.model.meters:
            path = self._choose_output(readings)
            reading = next(reading for reading in readings if reading.path == path)
            if not self._declared.label_kind:
                found.doubts.append(self._unverified(reading, "`meters` get them all the same"))
        else:
            found.doubts.append(self._unverified(readings[0], "the score is the negative loss"))
            return found
        criterion = self._with_ignored(reading.criterion, is_verified=verified is not None)
        found.reading = Reading(reading.path, self._with_output_kind(reading.path, criterion))
        return found

    def _readings(self, fitting: Callable[[Tensor, Tensor], list[Criterion]]) -> list[Reading]:
        """Return those that the declarations allow. fitting: the criteria for output and labels."""
        probe = self._probe
        if not isinstance(probe.y, Tensor):
            return []
        return [
            Reading(path, criterion)
            for path in self._paths
            for criterion in fitting(probe.tensors[path], probe.y)
            if is_declared(criterion, self._declared, probe.tensors[path].dim())
        ]

    def _mismatch(self) -> ValueError:
        output = self._probe.tensors[self._paths[0]] if self._paths else None
        return ValueError(mismatch(output, self._probe.y, self._declared.label_kind))

    # ---- with a loss of the task

    def _choose_verified(self, readings: list[Reading]) -> Verified | None:
        probe, passed = self._probe, dict[Path, Verified]()
        for reading in readings:
            if reading.path not in passed and (verified := verify(probe, reading, self._labels)):
                passed[reading.path] = verified
        if not passed:
            same = (reading for reading in readings if has_same_loss(probe, reading))
            return next((Verified(reading, 0.0, False) for reading in same), None)
        last = [
            verified
            for path, verified in passed.items()
            if verified.is_direct
            or not any(other != path and probe.feeds(path, other) for other in passed)
        ]
        last = last or [*passed.values()]
        if len(last) == 1 or _is_named(last[0].reading.path):
            return last[0]
        most = max(verified.strength for verified in last)
        main = next(verified for verified in last if verified.strength > 0.8 * most)
        paths = [verified.reading.path for verified in last]
        self._found.doubts.append(
            f"the loss trains {' and '.join(map(name_of, paths))} on the labels, and the default"
            f" `metrics` score {name_of(main.reading.path)}; say which is meant, as in"
            f" {line('prediction_output', main.reading.path)}"
        )
        return main

    def _unverified(self, reading: Reading, consequence: str) -> str:
        lines = line("label_kind", kind_of(reading.criterion))
        if len(self._paths) > 1:
            lines += f" and {line('prediction_output', reading.path)}"
        return (
            f"the loss doesn't train {name_of(reading.path)} towards the labels as they are, or"
            f" ignores positions that no label explains, so {consequence}; define `metrics`, or add"
            f" {lines} to score every label"
        )

    def _with_ignored(self, criterion: Criterion, *, is_verified: bool) -> Criterion:
        declared = self._declared.ignored_label
        if declared is None:
            return criterion
        others = [
            label for label in criterion.ignored if repr(float(label)) != repr(float(declared))
        ]
        if is_verified and others and declared != IGNORED:  # which asks to score every label
            self._found.doubts.append(
                Refusal(
                    f"the loss ignores the label {others[0]}, but it would count for the score,"
                    f" because of {line('ignored_label', declared)}",
                    f"write {line('ignored_label', others[0])}, or define `metrics`",
                )
            )
        return replace(criterion, ignored=() if declared == IGNORED else (declared,))

    def _with_output_kind(self, path: Path, criterion: Criterion) -> Criterion:
        probe, declared = self._probe, self._declared
        if not isinstance(criterion, Classes | Binary):
            return criterion
        is_bounded = probe.is_bounded(path)
        as_values = Regression(ignored=criterion.ignored)
        is_paired = isinstance(criterion, Binary) or criterion.one_hot
        taken_for = "logits"
        if is_bounded:
            is_squared = is_paired and has_same_slopes(probe, path, as_values)
            taken_for = "values" if is_squared else "probabilities"
            if declared.output_kind is None and has_same_slopes(probe, path, criterion):
                self._found.warnings.append(
                    "the model returns probabilities, but the loss takes them for logits and"
                    " applies a second softmax or sigmoid; return logits from the model"
                )
        elif isinstance(criterion, Binary):
            taken_for = beyond_labels(probe, path, criterion)
        elif is_paired and has_same_slopes(probe, path, as_values):
            taken_for = "values"
        is_undeclared = declared.label_kind is None and declared.output_kind is None
        if taken_for == "values" and probe.y.is_floating_point() and is_undeclared:
            return as_values
        if isinstance(criterion, Classes) and not is_bounded:
            taken_for = "logits"
        return replace(criterion, probabilities=(declared.output_kind or taken_for) != "logits")

    # ---- with the default loss

    def _choose_output(self, readings: list[Reading]) -> Path:
        """Take an output with a usual name, or the only one with an entry for each class."""
        paths = [*dict.fromkeys(reading.path for reading in readings)]
        if len(paths) == 1 or _is_named(paths[0]):
            return paths[0]
        exact = [
            *dict.fromkeys(reading.path for reading in readings if self._fits_exactly(reading))
        ]
        chosen = next(iter(exact), paths[0])
        if len(exact) != 1:
            self._found.warnings.append(
                Refusal(
                    f"{' and '.join(map(name_of, paths))} of the model fit the labels",
                    f"add {_choices('prediction_output', exact or paths)} to the task",
                )
            )
        return chosen

    def _fits_exactly(self, reading: Reading) -> bool:
        criterion = reading.criterion
        if not isinstance(criterion, Classes) or criterion.one_hot:
            return True
        classes = self._probe.tensors[reading.path].shape[criterion.axis]
        return classes == max(self._labels.extremes) + 1

    def _choose_axis(self, path: Path, criteria: list[Criterion]) -> Criterion:
        by_class = [criterion for criterion in criteria if isinstance(criterion, Classes)]
        if len(by_class) < 2 or criteria[0] is not by_class[0]:
            return criteria[0]
        chosen = by_class[0]
        if last_step(self._probe.tensors[path]).startswith("Convolution"):
            return replace(chosen, axis=1)
        self._found.warnings.append(
            Refusal(
                f"the classes may be on axis 1 or on the last axis of {name_of(path)}, which have"
                " the same length",
                f"add {_choices('class_axis', [each.axis for each in by_class])} to the task",
            )
        )
        return chosen

    def _default_criterion(
        self, path: Path, criterion: Criterion, others: list[Criterion]
    ) -> Criterion:
        declared, warnings = self._declared, self._found.warnings
        if not isinstance(criterion, Classes | Binary):
            if declared.label_kind is None and any(isinstance(other, Classes) for other in others):
                warnings.append(
                    Refusal(
                        "the labels of each sample add up to 1, so they may be shares of classes",
                        f"add {line('label_kind', 'classes')} to the task for a cross-entropy, or"
                        f" {line('label_kind', 'values')} for the squared error",
                    )
                )
            return criterion
        if declared.output_kind is not None:
            return replace(criterion, probabilities=declared.output_kind == "probabilities")
        if not self._probe.is_bounded(path):
            return criterion
        if not holds_probabilities(self._probe, path, criterion):
            remedy = f"return logits, or add {line('output_kind', 'logits')}"
            if any(isinstance(other, Binary) for other in others):
                remedy = f"add {line('label_kind', 'binary')} to train each output alone, {remedy}"
            warnings.append(
                Refusal(
                    "the outputs lie between 0 and 1, as after a sigmoid, but the cross-entropy"
                    " takes them for logits",
                    remedy,
                )
            )
            return criterion
        return replace(criterion, probabilities=True)


def holds_probabilities(probe: Probe, path: Path, criterion: Criterion) -> bool:
    """Whether an output is bounded and, if it is over classes, adds up to 1."""
    if isinstance(criterion, Classes):
        sums = probe.real(path).sum(criterion.axis)
        if not ((sums - 1).abs() < 0.02).all():
            return False
    return probe.is_bounded(path)


def _choices(name: str, values: Sequence[object]) -> str:
    return " or ".join(line(name, value) for value in values)


def _is_named(path: Path) -> bool:
    return len(path) == 1 and path[0] in NAMES


def _rank(path: Path) -> int:
    return NAMES.index(str(path[0])) if _is_named(path) else len(NAMES)


def _declared_path(probe: Probe, declared: Path) -> Path:
    """Return the path of `Probe.tensors` that a declaration means; it may count from the end."""
    try:
        wanted = at_path(probe.outputs, declared)
    except AttributeError, LookupError, TypeError:
        wanted = None
    for path, output in probe.tensors.items():
        if output is wanted:
            return path
    choices = ", ".join(line("prediction_output", path) for path in probe.tensors)
    raise ValueError(f"{line('prediction_output', declared)} is no output; there are {choices}")
