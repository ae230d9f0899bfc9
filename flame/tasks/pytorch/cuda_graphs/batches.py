"""Training batches on a GPU. A client's samples stay there if they are tensors in memory."""

from collections.abc import Hashable, Iterator, Sequence
from functools import cached_property
from operator import methodcaller
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor

from flame.tasks.device import usable_bytes
from flame.tasks.pytorch.cuda_graphs.replicas import Replicas
from flame.tasks.pytorch.data.samples import Samples
from flame.tasks.pytorch.evaluation.criteria import IGNORED
from flame.tasks.pytorch.flat_weights import Parameters
from flame.tasks.pytorch.model import Model
from flame.tasks.pytorch.nested_tensors import map_tensors, size_of, tensors
from flame.tasks.pytorch.objective import Batch, without_mask
from flame.tasks.pytorch.task import SPAN, Data
from flame.tasks.task import Rows

SHARE = 8
"""Samples take at most one part in so many of the GPU's free memory."""
MOST_BYTES = 1 << 30
"""Of one client. The host has a second copy of its samples for a moment."""


class GpuBatch(Batch):
    """A training batch. replicas: on which its job may run; None for the task's own module."""

    replicas: Replicas | None = None

    @cached_property
    def on_device(self) -> Samples:
        """The samples on the device, after `augment`."""
        x, y = self.placed(training=True)
        return self.samples._replace(x=x, y=y)

    @property
    def form(self) -> Hashable:
        """What is equal for batches that one graph can take; None if none can take this one."""
        form = None if self.samples.gap else _form_of(self.on_device[:2])
        return form and (self.samples.size, form)

    def copy_into(self, targets: Sequence[Tensor]) -> None:
        """Give the values of `on_device` to tensors of the same form."""
        for target, values in zip(targets, tensors(self.on_device), strict=True):
            target.copy_(values)


class PlacedBatch(Batch):
    """A batch whose samples are the `on_device` of another."""

    def placed(self, training: bool) -> tuple[Any, Any]:
        return self.samples.x, self.y


class ClientSamples(NamedTuple):
    """The samples of a client on the device.

    rows: their numbers, in ascending order. form: of one. parts: all tensors of x and y.
    unmasked: the model with a loss that doesn't look for ignored labels; None if y may have some.
    """

    rows: Rows
    x: Any
    y: Any
    form: Hashable
    parts: list[Tensor]
    unmasked: Model | None


class ResidentBatch(GpuBatch):
    """It is gathered on the device, and only if somebody asks. places: (b,) among the samples."""

    def __init__(
        self, model: Model, parameters: Parameters, source: ClientSamples, places: Tensor
    ) -> None:
        self.model, self.parameters, self._training, self._x = model, parameters, True, None
        self._source, self._places = source, places

    @cached_property
    def samples(self) -> Samples:  # type: ignore[override]
        take = methodcaller("index_select", 0, self._places)
        x, y = map_tensors(take, self._source.x), map_tensors(take, self._source.y)
        return Samples(x, y, self._places.shape[0])

    @property
    def y(self) -> Any:
        return self.samples.y

    def inputs(self) -> Any:
        return self.samples.x

    def model_for(self, y: Any) -> Model:
        if (unmasked := self._source.unmasked) is None or y is not self.y:
            return self.model
        return self.model if y.is_inference() or y._version else unmasked  # `fit` may write to y

    @property
    def form(self) -> Hashable:
        return self._places.shape, self._source.form

    def copy_into(self, targets: Sequence[Tensor]) -> None:
        for target, values in zip(targets, self._source.parts, strict=True):
            torch.index_select(values, 0, self._places, out=target)


class ResidentData:
    """Keeps the samples of each client on the device, from its first job on, while they fit."""

    def __init__(self, model: Model, parameters: Parameters, data: Data) -> None:
        self._model, self._parameters, self._data = model, parameters, data
        self._clients: dict[bytes, ClientSamples | None] = {}
        self._room: int | None = None

    def batches(self, rows: Rows, batches: Sequence[Rows]) -> Iterator[GpuBatch] | None:
        """Yield these batches of a client's rows; None if its samples aren't on the device."""
        if (key := rows.tobytes()) not in self._clients:
            self._clients[key] = self._upload(np.unique(rows))
        if (source := self._clients[key]) is None:
            return None
        places = source.rows.searchsorted(wanted := np.concatenate(batches))
        if (source.rows.take(places, mode="clip") != wanted).any():  # a method has added others
            return None
        parts = self._model.device.put(places).split_with_sizes([*map(len, batches)])
        return (ResidentBatch(self._model, self._parameters, source, each) for each in parts)

    def _upload(self, rows: Rows) -> ClientSamples | None:
        dataset = self._data.dataset_of(rows)
        if self._model.augment or rows[-1] // SPAN != dataset or not self._data.form(dataset):
            return None
        if self._room is None:
            self._room = usable_bytes(self._model.device.name) // SHARE
        first = self._data.read(rows[:1])[:2]
        nbytes = len(rows) * size_of(first)
        if nbytes > min(self._room, MOST_BYTES) or (form := _form_of(first)) is None:
            return None
        samples = self._data.read(rows)
        if samples.gap:  # the error names the row
            return None
        self._room -= nbytes
        x, y = map(self._model.place, samples[:2])
        unmasked = without_mask(self._model)
        if unmasked and (samples.y == IGNORED).any():
            unmasked = None
        return ClientSamples(rows, x, y, form, [*tensors((x, y))], unmasked)

    def close(self) -> None:
        """Free the memory."""
        self._clients.clear()
        self._room = None


def _form_of(nested: Any) -> Hashable:
    """Return the structure, shapes and strides; None unless all values are dense tensors."""
    if type(nested) is Tensor:
        is_dense = nested.layout == torch.strided and not (nested.requires_grad or nested.is_nested)
        return (nested.dtype, nested.shape, nested.stride()) if is_dense else None
    if not isinstance(nested, dict | tuple | list):
        return None
    items = nested.items() if isinstance(nested, dict) else enumerate(nested)
    parts = tuple((key, _form_of(part)) for key, part in items)
    return None if any(form is None for _, form in parts) else (type(nested), parts)
