"""Evaluates the few samples of many clients in one batch.

Which clients share a batch follows from their order and the shapes of their samples, so every
process makes the same batches. Only tensors in memory are joined: they need no padding.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from itertools import groupby
from typing import Protocol

import numpy as np
import torch

from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.nested_tensors import map_tensors
from flame.tasks.task import Rows


class Datasets(Protocol):
    """What packs need of a task's `Data`."""

    def read(self, rows: Rows) -> Samples: ...

    def dataset_of(self, rows: Rows) -> int: ...

    def form(self, dataset: int) -> Hashable: ...


class ClientPack:
    """Sets of rows that fit into one batch; or a single set, which may need several.

    form: of their samples (`Data.form`).
    room: for more rows.
    """

    def __init__(self, data: Datasets, form: Hashable, room: int) -> None:
        self.sets: list[Rows] = []
        self.form, self.room = form, room
        self._data, self._dataset = data, 0
        self._read: list[Samples] = []
        self._unread: list[Rows] = []

    def add(self, rows: Rows, dataset: int) -> None:
        """Add a set. Those of another dataset are read now, while that is still open."""
        if dataset != self._dataset:
            self._read_the_rest()
        self._dataset = dataset
        self._unread.append(rows)
        self.sets.append(rows)
        self.room -= len(rows)

    def samples(self) -> Samples:
        """Return all rows as one batch."""
        self._read_the_rest()
        x, y = map_tensors(lambda *parts: torch.cat(parts), *(each[:2] for each in self._read))
        gap = next((each.gap for each in self._read if each.gap), None)
        return Samples(x, y, sum(each.size for each in self._read), gap)

    def _read_the_rest(self) -> None:
        if self._unread:
            self._read.append(self._data.read(np.concatenate(self._unread)))
            self._unread = []


def packs_of(
    data: Datasets, sets: Iterable[Rows], batch_size: Callable[[Rows], int]
) -> Iterator[ClientPack]:
    """Yield the sets in order, each in one pack."""
    pack = ClientPack(data, None, 0)
    for rows in sets:
        dataset = data.dataset_of(rows)
        form = data.form(dataset)
        if form != pack.form or len(rows) > pack.room:
            if pack.sets:
                yield pack
            pack = ClientPack(data, form, 0 if form is None else batch_size(rows))
        pack.add(rows, dataset)
    if pack.sets:
        yield pack


def by_dataset(data: Datasets, sets: Iterable[Rows]) -> Iterator[Rows]:
    """Join the neighbouring sets that are of one dataset."""
    return (np.concatenate([*same]) for _, same in groupby(sets, data.dataset_of))
