"""Joins the outputs and labels of batches, as `metrics` gets them.

The result is what one batch of all samples would be. A list may hold an item for each sample or a
fixed number of parts, and the samples of a tensor needn't be on its first axis. Two batches of
different sizes show which it is: what grows with the batch is joined end to end.

Scalars are averaged. Narrower batches are padded on the right: outputs with 0, and labels as
`collate` pads them, or else with the ignored label.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, fields, is_dataclass
from itertools import chain
from typing import Any

import numpy as np
import torch
from torch import Tensor

from flame.tasks.pytorch.evaluation.criteria import IGNORED
from flame.tasks.pytorch.nested_tensors import Path, items_of, tensors_by_path


@dataclass
class Joiner:
    """How to join batches (outputs, y).

    axes: the axis with the samples, where it isn't the first; None for a tensor that has none.
    lists: the sequences that grow with the batch.
    fillers: what the task's own `collate` pads a tensor with.
    has_rows: each tensor has a row for each sample, so that joined batches can be cut again.
    """

    axes: dict[Path, int | None] = field(default_factory=dict)
    lists: set[Path] = field(default_factory=set)
    fillers: dict[Path, float] = field(default_factory=dict)
    has_rows: bool = True

    def learn(self, small: Any, large: Any, sizes: tuple[int, int], path: Path = ()) -> None:
        """Compare two batches with these numbers of samples."""
        if isinstance(small, Tensor | np.ndarray):
            lengths = [*zip(small.shape, large.shape, strict=False)]
            growing = [axis for axis, (one, other) in enumerate(lengths) if one != other]
            axis = lengths.index(sizes) if sizes in lengths else next(iter(growing), None)
            if lengths and axis != 0:
                self.axes[path] = axis
            is_cut = isinstance(small, Tensor) and lengths[:1] in ([], [sizes])
            self.has_rows = self.has_rows and is_cut
        elif isinstance(small, list | tuple) and (len(small) != len(large) or not small):
            self.lists.add(path)
            self.has_rows = False
        else:
            others = dict(items_of(large))
            for key, part in items_of(small):
                self.learn(part, others.get(key, part), sizes, (*path, key))

    def learn_fillers(self, y: Any, singles: Sequence[Any]) -> None:
        """Compare the labels of a batch with those of each of its samples alone."""
        for path, padded in tensors_by_path(y):
            found = set()
            for row, single in zip(padded if padded.dim() > 1 else (), singles, strict=False):
                alone = dict(tensors_by_path(single)).get(path)
                if alone is not None and alone.dim() == padded.dim() and len(alone) == 1:
                    is_padding = torch.ones(row.shape, dtype=torch.bool)
                    is_padding[tuple(map(slice, alone.shape[1:]))] = False
                    found.update(row[is_padding].unique().tolist())
            if len(found) == 1:
                self.fillers[(1, *path)] = found.pop()

    def join(self, batches: Sequence[Any], sizes: Sequence[int], path: Path = ()) -> Any:
        """Return one batch. sizes: the number of samples in each."""
        first = batches[0]
        if len(batches) == 1:
            return first
        if isinstance(first, Tensor):
            return self._join_tensors(batches, sizes, path)
        if isinstance(first, np.ndarray):
            return np.concatenate(batches, self.axes.get(path) or 0)
        if isinstance(first, list | tuple) and (
            path in self.lists or any(len(batch) != len(first) for batch in batches)
        ):
            return type(first)(chain.from_iterable(batches))
        if (build := _builder(first)) is not None:
            parts = [dict(items_of(batch)) for batch in batches]
            return build(
                {
                    key: self.join([part[key] for part in parts], sizes, (*path, key))
                    for key in parts[0]
                }
            )
        if all(batch is first or _are_equal_values(batch, first) for batch in batches):
            return first
        if isinstance(first, float):
            return float(np.average(batches, weights=sizes))
        return [*batches]

    def _join_tensors(self, parts: Sequence[Tensor], sizes: Sequence[int], path: Path) -> Tensor:
        first, axis = parts[0], self.axes.get(path, 0)
        if not first.dim():
            shares = torch.tensor(sizes, dtype=torch.float64) / sum(sizes)
            return torch.stack([*parts]).double() @ shares
        if axis is None and all(torch.equal(part, first) for part in parts):
            return first
        axis = axis or 0
        lengths = [part.shape[axis] for part in parts]
        shape = [max(sizes) for sizes in zip(*(part.shape for part in parts), strict=True)]
        shape[axis] = sum(lengths)
        is_signed_integer = first.dtype.is_signed and not first.is_floating_point()
        whole = first.new_full(shape, self.fillers.get(path, IGNORED if is_signed_integer else 0))
        for place, part in zip(whole.split_with_sizes(lengths, axis), parts, strict=True):
            place[tuple(map(slice, part.shape))] = part
        return whole


def _builder(example: Any) -> Callable[[dict[Any, Any]], Any] | None:
    """Return what makes a container like this one from its items; None if it is none."""
    kind = type(example)
    if is_dataclass(example):
        names = {part.name for part in fields(example) if part.init}
        return lambda items: kind(**{name: items[name] for name in items if name in names})
    if isinstance(example, Mapping):
        return dict
    if hasattr(example, "_fields"):
        return lambda items: kind(*items.values())
    if isinstance(example, list | tuple):
        return lambda items: kind(items.values())
    return None


def _are_equal_values(one: Any, other: Any) -> bool:
    return isinstance(one, str | int | float) and bool(one == other)
