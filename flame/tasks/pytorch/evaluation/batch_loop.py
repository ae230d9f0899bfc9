"""Loss and metrics of many samples, a batch at a time.

Default metrics and those of torchmetrics keep sums. A task's own `metrics` is a function of all
outputs, and gets them at once if they are small. Large outputs come in chunks, but only if in every
chunk each metric proves to be a mean, over samples or over labels: the mean of the chunks' AUC or
F1 would be a wrong number.

Outputs are large above 24 MiB. On a CPU, a batch keeps its largest tensor within 4 MiB, but has at
least 32 samples, unless that would exceed 64 MiB.
"""

import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import is_dataclass, replace
from itertools import accumulate, pairwise
from math import exp, inf, isclose, isnan, nan
from operator import itemgetter
from typing import Any, cast

import numpy as np
import torch

from flame.core.computations import Evaluated, without_scores
from flame.cumulative_costs import COSTS
from flame.system.warning import warn_user
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import Classes, Metrics, Sums, logits_of, predictions
from flame.tasks.pytorch.evaluation.default_metrics import RUNNING
from flame.tasks.pytorch.model import Model, returned_loss, uncounted
from flame.tasks.pytorch.nested_tensors import is_scripted, map_tensors, size_of, tensors, widened
from flame.tasks.task import TaskWarning
from flame.tasks.torch_mode import determinism
from flame.vectors import mean

MOST_ROWS, BATCH_BYTES = 1024, 64 << 20
"""Limits of a batch whose size isn't set: its rows, and its largest tensor."""
CACHED_BYTES, FEWEST_ROWS = 4 << 20, 32
"""A CPU is fastest if the largest tensor stays in its cache, and is too small for the allocator to
map anew. With fewer rows than these, reading the weights takes longer than that saves.
"""
OF_A_CLIENT = "the samples that a client keeps aside"
CHUNK_BYTES = 24 << 20
TAKEN = frozenset(
    {"score", "loss", "held_out", "held_out_low", "held_out_high", "at", "version", "stamp_ns"}
    | {"commits", "uploads", "time_s", "wall_s"}
    | {cost.column for cost in COSTS if not cost.is_optional}
)
"""Columns of a learning curve. A task's metric with such a name gets `task_` before it."""


def batch_size(model: Model, samples: Samples) -> int:
    """Return the most samples like these that are evaluated at a time."""
    largest = max(4 * size_of(samples.x), _largest_tensor(model, samples))
    return _rows_within(BATCH_BYTES, samples.size, largest)


def fast_batch_size(model: Model, samples: Samples) -> int:
    """Return how many samples like these a CPU evaluates at a time."""
    tried = samples.size, _largest_tensor(model, samples)
    cached = max(FEWEST_ROWS, _rows_within(CACHED_BYTES, *tried))
    return min(cached, _rows_within(BATCH_BYTES, *tried))


def _rows_within(limit: int, rows: int, size: int) -> int:
    return max(1, min(MOST_ROWS, limit * rows // size))


@torch.no_grad()
def _largest_tensor(model: Model, samples: Samples) -> int:
    sizes = [1, *(each.numel() * max(4, each.element_size()) for each in tensors(samples.x))]
    model.set_mode(False)
    with ExitStack() as hooks:
        for each in model.module.modules():
            if not is_scripted(each):
                hook = each.register_forward_hook(lambda part, _, out: sizes.append(size_of(out)))
                hooks.callback(hook.remove)
        outputs = model.outputs(model.place(samples.x), model.place(samples.y))
    return max(*sizes, 2 * size_of(outputs))  # the loss makes a copy


def evaluate(
    model: Model, batches: Callable[[], Iterable[Samples]], optional: str | None = None
) -> tuple[str, Evaluated]:
    """Return the name of the score, and the evaluation of the module as it is.

    optional: names samples on which the task's metrics may fail. Their score is then NaN.
    """
    model.set_mode(False)
    try:
        limit = CHUNK_BYTES if model.joiner.has_rows else inf
        return _evaluate(model, batches(), _meter_of(model, limit), optional)
    except _NotAMean as error:
        warn_user(
            f"the metric `{error}` isn't a mean over samples, so all outputs of an evaluation are"
            " kept in memory; `meters` computes metrics a batch at a time",
            TaskWarning,
        )
    return _evaluate(model, batches(), _meter_of(model), optional)


@torch.no_grad()
def scores_of_parts(model: Model, samples: Samples, sizes: Sequence[int]) -> list[float] | None:
    """Return the scores of consecutive parts of a batch; None if it can't be cut into them."""
    criterion = model.criterion
    if criterion is None or model.loss_in_training or samples.gap or not model.joiner.has_rows:
        return None
    model.set_mode(False)
    model.check_scale(samples.x)
    y = model.place(samples.y)
    outputs = model.outputs(model.place(samples.x), y)
    if not model.metrics:
        outputs = predictions(outputs, model.prediction)
    if not _has_rows(outputs, y, samples.size) or _has_nan(outputs):
        return None
    if not (model.metrics or model.meters) and (places := criterion.hit_places(y)) is not None:
        owners = np.repeat(np.arange(len(sizes)), sizes).repeat(places.sum(1).cpu().numpy())
        right = np.bincount(owners, criterion.hits(outputs, y), len(sizes))
        with np.errstate(invalid="ignore"):
            return [*map(float, right / np.bincount(owners, minlength=len(sizes)))]
    ends = pairwise(accumulate(sizes, initial=0))
    parts = (map_tensors(itemgetter(slice(*each)), (outputs, y)) for each in ends)
    sized = zip(parts, sizes, strict=True)
    return [_score_of(model, own, labels, size) for (own, labels), size in sized]


def _has_rows(outputs: Any, y: Any, rows: int) -> bool:
    is_plain = isinstance(outputs, torch.Tensor | tuple | list | dict)
    return is_plain and all(each.shape[:1] == (rows,) for each in tensors((outputs, y)))


def _has_nan(outputs: Any) -> bool:
    """A single number is a loss. The sum is the quick test."""
    arrays = (each for each in tensors(outputs) if each.dim())
    with uncounted():  # it is no work of a client's device
        return any(each.sum().isnan() and each.isnan().any() for each in arrays)


def _are_nan(outputs: Any, loss: float) -> bool:
    """A loss that is a number has masked any NaN, or hides it if all predictions are NaN."""
    logits = logits_of(outputs)
    if isnan(loss):
        return _has_nan([logits, outputs])
    return logits is not None and _has_nan(logits) and bool(logits.isnan().all())


def _meter_of(model: Model, limit: float = inf) -> "_Meter":
    """limit: the bytes of outputs that the task's own `metrics` gets at once."""
    if model.meters:
        return _Library(model, model.meters())
    return _Own(model, model.metrics, limit) if model.metrics else _Default(model)


def _score_of(model: Model, outputs: Any, y: Any, rows: int) -> float:
    meter = _meter_of(model)
    meter.add(outputs, y, rows)
    score = next(iter(_result(meter, nan, OF_A_CLIENT).values()))
    return nan if score is None else score


def _result(meter: "_Meter", loss: float, optional: str | None) -> Metrics:
    """A metric such as the AUC isn't defined on a few samples that lack a class."""
    try:
        return meter.result(loss)
    except _NotAMean:
        raise
    except Exception as error:  # user code may raise anything
        if optional is None:
            raise
        warn_user(
            f"the task's metrics fail on {optional}, so these have no score (`held_out` leaves"
            f" such a client out): {type(error).__name__}: {error}",
            TaskWarning,
        )
        return {"score": None}


@torch.no_grad()
def _evaluate(
    model: Model, batches: Iterable[Samples], meter: "_Meter", optional: str | None
) -> tuple[str, Evaluated]:
    losses: list[float] = []
    weights: list[float] = []
    has_nan = False
    for samples in batches:
        model.check_scale(samples.x)
        x, y = model.place(samples.x), model.place(samples.y)
        outputs = model.outputs(x, y)
        found = model.losses(outputs, y)
        if samples.gap and all(each.isfinite().all() for each in model.module.parameters()):
            samples.check(found)
        weight = model.weight(y, samples.size) / samples.size
        if model.reduction and model.reduction.is_sum:
            found = found / samples.size
        if not weight:  # torch gives 0 / 0
            found = torch.zeros_like(found)
        # Lists: small arrays that stay between large ones keep the heap from shrinking.
        losses += model.device.get(found.expand(samples.size)).tolist()
        weights += [weight] * samples.size
        if model.loss_in_training and not isinstance(meter, _Default):
            outputs = model.predict(x, y)
        has_nan = has_nan or (weight > 0 and _are_nan(outputs, sum(losses[-samples.size :])))
        meter.add(outputs, y, samples.size)
        del x, outputs, found
    loss = mean(np.multiply(losses, weights)) / (mean(np.array(weights)) or nan)
    metrics = _result(meter, loss, optional)
    name = next(iter(metrics))
    score = metrics.pop(name)
    metrics = {f"task_{key}" if key in TAKEN else key: each for key, each in metrics.items()}
    name = f"task_{name}" if name in TAKEN - {"score"} else name
    evaluated = Evaluated(loss, nan if score is None else score, len(losses), metrics)
    return name, without_scores(evaluated) if has_nan else evaluated


def _labels(model: Model, y: Any, rows: int) -> int:
    count = model.criterion.count(y) if model.criterion else None
    return rows if count is None else int(count)


class _Default:
    """The metrics of the criterion. Without one, the score is the negative loss."""

    def __init__(self, model: Model) -> None:
        self._model = model
        self._sums: Sums | None = None

    def add(self, outputs: Any, y: Any, rows: int) -> None:
        if self._model.criterion:
            logits = predictions(outputs, self._model.prediction)
            self._sums = self._model.criterion.add(self._sums, logits, y)

    def result(self, loss: float) -> Metrics:
        kind = self._model.criterion
        if kind is None or self._sums is None:
            return {"neg_loss": -loss}
        metrics = kind.metrics(self._sums)
        tokens = isinstance(kind, Classes) and kind.dense and kind.axis != 1
        is_sum = self._model.reduction and self._model.reduction.is_sum
        if tokens and self._model.loss in (None, returned_loss) and not is_sum:
            metrics["perplexity"] = exp(loss) if loss < 700 else None
        return metrics


class _Library:
    """Metrics with the interface of torchmetrics.

    In deterministic mode, and on `mps`, torchmetrics counts with a table of rows x classes x
    classes: 8 GB for a batch in 1000 classes. Its usual way of counting is exact too.
    """

    def __init__(self, model: Model, meters: Mapping[str, Any]) -> None:
        self._criterion, self._prediction = model.criterion, model.prediction
        self._is_on_host = model.device.kind == "mps"
        place = _on_host if self._is_on_host else model.place
        self._meters = {name: place(each) for name, each in meters.items()}
        for each in self._meters.values():
            each.reset()

    def add(self, outputs: Any, y: Any, rows: int) -> None:
        if self._criterion:
            outputs, y = self._criterion.aligned(predictions(outputs, self._prediction), y)
        if self._is_on_host:
            outputs, y = _on_host((outputs, y))
        self._last = outputs, y
        with determinism(False):
            for each in self._meters.values():
                each.update(outputs, y)

    def result(self, loss: float) -> Metrics:
        with determinism(False):
            found = {name: each.compute() for name, each in self._meters.items()}
            numbers, (name, first) = _numbers(found), next(iter(self._meters.items()))
            if str(name) in numbers:
                return numbers
            # Values for each sample grow with more samples, and those for each class don't.
            length, averaged = _length(name, found[name]), _with_mean(found, name)
            first.update(*self._last)
            return averaged if _length(name, first.compute()) > length else numbers


def _on_host(nested: Any) -> Any:
    return map_tensors(lambda values: values.cpu(), nested)


class _NotAMean(Exception):
    """str() is the name of a metric that can't be computed in chunks."""


class _Own:
    """A function of all outputs and labels, which gets them on the host."""

    def __init__(self, model: Model, metrics: Callable[[Any, Any], Any], limit: float) -> None:
        self._model, self._metrics, self._limit = model, metrics, limit
        self._held: list[tuple[Any, Any]] = []
        self._sizes: list[int] = []
        self._bytes = 0
        self._chunks: list[tuple[Metrics, tuple[int, int]]] = []
        self._weights: dict[str, list[int]] = {}  # that fit so far: 0 for samples, 1 for labels

    def add(self, outputs: Any, y: Any, rows: int) -> None:
        if self._bytes > self._limit and sum(self._sizes) > 1:
            self._close_chunk()
        if self._model.passes_logits:
            outputs = predictions(outputs)
        for name in ("cache", "past_key_values"):  # versions of transformers differ
            if is_dataclass(outputs) and vars(outputs).get(name) is not None:
                outputs = replace(cast(Any, outputs), **{name: None})
        self._held.append(map_tensors(lambda each: widened(each.cpu()).contiguous(), (outputs, y)))
        self._sizes.append(rows)
        self._bytes += size_of(self._held[-1])

    def result(self, loss: float) -> Metrics:
        if not self._chunks:
            own = self._measure(*self._take())
            return own | self._model.defaults.macro | own  # the score stays first
        self._close_chunk()
        return {name: _mean(self._chunks, name, by[-1]) for name, by in self._weights.items()}

    def _take(self) -> Any:
        held, sizes = self._held, self._sizes
        self._held, self._sizes, self._bytes = [], [], 0
        return self._model.joiner.join(held, sizes)

    def _measure(self, outputs: Any, y: Any) -> Metrics:
        model, defaults = self._model, self._model.defaults
        RUNNING.set(defaults)
        defaults.macro = {}
        if model.criterion:
            defaults.received = outputs, y, predictions(outputs, model.prediction), model.criterion
        try:
            found = self._metrics(outputs, y)
        finally:
            defaults.received = None
        numbers, name = _numbers(found), next(iter(found))
        if str(name) not in numbers and self._is_per_sample(name, outputs, y):
            return _with_mean(found, name)
        return numbers

    def _is_per_sample(self, name: str, outputs: Any, y: Any) -> bool:
        """Whether a vector grows with the samples. One for each class may be as long by chance."""

        def sample(each: torch.Tensor, times: int, most: int) -> torch.Tensor:
            return torch.cat([each[:: 1 + len(each) // most]] * times) if each.dim() else each

        def length(times: int, most: int) -> int:
            some = map_tensors(lambda each: sample(each, times, most), (outputs, y))
            return _length(name, self._metrics(*some)[name])

        for most in (32, sys.maxsize):
            with suppress(Exception):  # user code may raise anything, as for samples of one class
                return length(2, most) > length(1, most)
        return False

    def _close_chunk(self) -> None:
        rows, joined = sum(self._sizes), self._take()
        cut = max(1, rows // 3)
        try:
            whole, *parts = [
                self._part(joined, *ends)
                for ends in ((0, rows), (0, cut), (cut, rows))
                if ends[0] < ends[1]
            ]
        except Exception as error:  # user code may raise anything, as for a part with one class
            raise _NotAMean(next(iter(self._weights), "metrics")) from error
        self._chunks.append(whole)
        for name in self._weights | whole[0]:
            value = _mean([whole], name, 0)
            self._weights[name] = [
                by
                for by in self._weights.get(name, (0, 1) if len(self._chunks) == 1 else ())
                if isclose(_mean(parts, name, by), value, rel_tol=1e-6)
            ]
            if not self._weights[name]:
                raise _NotAMean(name)

    def _part(self, joined: Any, start: int, stop: int) -> tuple[Metrics, tuple[int, int]]:
        outputs, y = map_tensors(lambda each: each[start:stop] if each.dim() else each, joined)
        rows = stop - start
        return self._measure(outputs, y), (rows, _labels(self._model, y, rows))


_Meter = _Default | _Library | _Own


def _mean(parts: list[tuple[Metrics, tuple[int, int]]], name: str, by: int) -> float:
    values = np.array([metrics.get(name) for metrics, _ in parts], np.float64)
    weights = [counts[by] for _, counts in parts]
    return float(np.average(values, weights=weights)) if any(weights) else nan


def _length(name: str, values: Any) -> int:
    return len(_numbers({name: values}))


def _with_mean(metrics: Mapping[str, Any], name: str) -> Metrics:
    values = np.array([*_numbers({name: metrics[name]}).values()], np.float64)
    return _numbers({**metrics, name: values.mean()})


def _numbers(metrics: Any) -> Metrics:
    """Return metrics as plain numbers. A vector gives `name_0`, `name_1`, ..."""
    if not isinstance(metrics, Mapping) or not metrics:
        raise TypeError("`metrics` must return a mapping from names to numbers, the score first")
    plain: Metrics = {}
    for name, value in metrics.items():
        try:
            values = np.asarray(widened(value.cpu()).numpy() if torch.is_tensor(value) else value)
            numbers = [None if each is None else float(each) for each in values.ravel()]
        except TypeError, ValueError:
            raise TypeError(f"`{name}` of `metrics` is {value!r}, which isn't a number") from None
        for place, number in enumerate(numbers):
            plain[str(name) if len(numbers) == 1 else f"{name}_{place}"] = number
    return plain
