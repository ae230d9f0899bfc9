"""Splits one dataset among the clients, by the task's `clients` or by the `partition`."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray
from torch import Tensor

from flame.core.rng import derive
from flame.data.name_order import by_numbers
from flame.data.owners import count_owners, owner_name
from flame.policies import partition as rules
from flame.policies.partition.split_warnings import merged_owners, unused_samples
from flame.system.long_loops import track
from flame.system.warning import Doubt
from flame.tasks.pytorch.data.samples import SCAN, Source, Unreadable
from flame.tasks.pytorch.nested_tensors import widened
from flame.tasks.task import Rows, Setting

BY_LABEL = (rules.Dirichlet, rules.Labels, rules.NiidLabel, rules.Shards)
WITHOUT_LABELS = (rules.Column, rules.UnequalSizes, rules.Uniform)


def by_partition(source: Source, setting: Setting) -> list[Rows]:
    """Return the rows of each client. Raises Unreadable."""
    rule, columns = setting.partition, source.columns
    labels = None if type(rule) in WITHOUT_LABELS else _labels(source)
    if isinstance(rule, BY_LABEL):
        if labels is not None and source.collate and _are_soft(labels):
            labels = _labels(source.unmixed())
        labels = None if labels is None else _classes(labels)
        if labels is None:
            raise Unreadable(
                f"has no class for each sample, so `partition: {rule.type}` can't skew its labels",
                "use `partition: uniform` or `column`, or define `clients`"
                + source.hint_on_labels(),
            )
    if labels is None:
        labels = np.zeros(source.size, np.int64)
    if isinstance(rule, rules.Column) and rule.by not in columns:
        source.inner_columns = _column(source, rule.by)
        columns = columns | source.inner_columns
    try:
        return rules.deal(rule, labels, len(setting.clients), derive(setting.seed, "deal"), columns)
    except ValueError as error:
        least = "`partition.min_samples` or " if "min_samples" in str(error) else ""
        raise Unreadable(
            f"can't be split: {error}", f"lower {least}`clients`, or use another `partition`"
        ) from None


def doubts_on_split(
    source: Source, setting: Setting, samples: Mapping[str, int]
) -> Iterator[str | Doubt]:
    """Yield what the user may not expect of `by_partition`. samples: of each client."""
    rule = setting.partition
    yield from unused_samples(rule, samples, source.size)
    columns = source.columns | source.inner_columns
    if isinstance(rule, rules.Column) and rule.by in columns:
        yield from merged_owners(rule, count_owners(columns[rule.by]), len(samples))


def evaluated_rows(rows: Rows, setting: Setting) -> Rows:
    """Return `eval.rows` of the test rows. They are the same for all seeds of a study."""
    if not setting.eval_rows or setting.eval_rows >= len(rows):
        return rows
    draw = np.random.Generator(np.random.Philox(key=derive(0, "eval_rows")))
    return np.sort(draw.choice(rows, setting.eval_rows, replace=False))


def by_owner(given: Sequence[Any], size: int, count: int) -> list[Rows]:
    """Return what `Task.clients` gave as row numbers. Raises Unreadable."""
    parts = []
    for each in _in_order(given) if isinstance(given, Mapping) else given:
        rows = np.asarray(sorted(each) if isinstance(each, set) else each)
        if rows.dtype == np.bool_ and rows.shape == (size,):
            rows = np.flatnonzero(rows)
        is_whole = rows.dtype.kind in "iu" or (rows.dtype.kind == "f" and not (rows % 1).any())
        if rows.ndim != 1 or not is_whole:
            raise Unreadable(
                f"returns {rows.dtype}{list(rows.shape)} for a client from `clients`",
                f"return row numbers, or a mask of {size} booleans",
            )
        parts.append(rows.astype(np.int64))
    if len(parts) > count:
        raise Unreadable(
            f"gives samples to {len(parts)} clients from `clients`, but there are {count}",
            f"set `clients: {len(parts)}`",
        )
    if len(parts) != count or not all(map(len, parts)):
        raise Unreadable(
            f"gives samples to {sum(len(part) > 0 for part in parts)} of {count} clients",
            "return at least one for each",
        )
    every = np.concatenate(parts)
    if every.min() < 0 or every.max() >= size:
        raise Unreadable(
            f"gives its clients rows from {every.min()} to {every.max()}, but there are {size}",
            "count rows from 0",
        )
    return parts


def _in_order(by_key: Mapping[Any, Any]) -> list[Any]:
    """Keys that differ only in their numbers go by those, as those of a file of devices do."""
    named = {owner_name(key): rows for key, rows in by_key.items()}
    if len(named) < len(by_key):
        return [*by_key.values()]
    return [named[name] for name in by_numbers([*named])]


def _labels(source: Source) -> NDArray[Any] | None:
    """Return the labels of all samples; None if they aren't one array."""
    if source.arrays is not None:
        y = source.arrays[1]
        return widened(y).numpy() if isinstance(y, Tensor) else None
    some = source.spread(SCAN)
    first = source[some].y
    if not isinstance(first, Tensor) or first.dim() > 2:
        return None
    # Datasets of pictures list their labels, which spares decoding them all.
    listed = np.asarray(getattr(source.dataset, "targets", ()) if first.dim() == 1 else ())
    is_final = not getattr(source.dataset, "target_transform", None)
    if is_final and listed.shape == (source.size,) and listed[some].tolist() == first.tolist():
        return listed
    labels = np.empty((source.size, *first.shape[1:]), widened(first).numpy().dtype)
    for rows in track(source.scan(), "reading the labels", source.size / source.scanned):
        y = source[rows].y
        if y.shape != (len(rows), *first.shape[1:]):
            return None
        labels[rows] = widened(y).numpy()
    return labels


def _classes(labels: NDArray[Any]) -> NDArray[Any] | None:
    """Return a class for each sample: its label, its largest share, or its rarest label."""
    if labels.size == len(labels):
        if labels.dtype.kind != "f":
            return labels.ravel()
        values, classes = np.unique(labels.ravel(), return_inverse=True)
        return classes if 2 * len(values) <= len(labels) else None
    if _are_soft(labels):
        return np.asarray(labels.argmax(1))
    if labels.ndim > 2 or not np.isin(labels, (0, 1)).all():
        return None
    rarest = np.where(labels, labels.sum(0), np.inf).argmin(1)
    return np.asarray(np.where(labels.any(1), rarest, labels.shape[1]))


def _are_soft(labels: NDArray[Any]) -> bool:
    """Whether each row has shares of classes, and some aren't one-hot."""
    if labels.ndim != 2 or labels.shape[1] < 2 or np.isin(labels, (0, 1)).all():
        return False
    return bool(labels.min() >= 0 and np.allclose(labels.sum(1), 1, atol=1e-3))


def _column(source: Source, name: str) -> dict[str, NDArray[Any]]:
    """Return a column of samples that are mappings, if they have it."""
    if source.arrays is not None:
        x = source.arrays[0]
        return {name: x[name].numpy()} if isinstance(x, dict) and name in x else {}
    if name in getattr(source.dataset, "column_names", ()):
        return {name: np.array([*source.dataset.with_format(None)[name]])}
    first = source.fetch(np.arange(1))[0]
    if not isinstance(first, Mapping) or name not in first:
        return {}
    return {name: np.array([each[name] for rows in source.scan() for each in source.fetch(rows)])}
