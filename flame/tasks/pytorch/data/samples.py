"""One dataset of a user, read a batch at a time."""

import warnings
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from operator import methodcaller
from typing import Any, NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray
from torch import Tensor
from torch.utils import data as loading

from flame.data.csv_rows import some_of
from flame.errors import ConfigError
from flame.system.processes import start_context
from flame.system.warning import Doubt
from flame.tasks.pytorch.data.data_frames import (
    ColumnWithoutNumbers,
    Conversion,
    as_array,
    is_data_frame,
    notes_on_dates,
)
from flame.tasks.pytorch.model import Arguments
from flame.tasks.pytorch.nested_tensors import map_tensors, size_of, tensors, tensors_by_path
from flame.tasks.task import Rows, cut_rows
from flame.user_code.code_copy import behind_its_code

LABELS = ("label", "labels", "y", "target")
"""Names of the column with labels, if samples are mappings."""
STREAM_BYTES = 1 << 30
"""How much of a dataset without row numbers is read into memory."""
AS_NUMPY = (torch.float32, torch.float64, torch.int64, torch.int32, torch.uint8, torch.bool)
SCAN = 64
"""Rows that are read at a time where a whole dataset is gone through."""
STACKED = (2, 16, 32, SCAN)
"""The sizes of the batches in which a task is tried before a run."""
START_METHOD = start_context(from_server=False).get_start_method()
"""Each assignment starts workers, and one that isn't forked takes seconds to import torch."""


class Unreadable(ConfigError):
    """Data in a form that isn't known. `what` continues the name of the task."""


class Samples(NamedTuple):
    """A batch of `size` samples. Without labels, y is x.

    gap: names a row that has NaN or infinity; None if none has.
    """

    x: Any
    y: Any
    size: int
    gap: str | None = None

    def check(self, losses: Tensor) -> None:
        """Raise ConfigError if the model can't cope with the gap."""
        if self.gap and not losses.isfinite().all():
            raise ConfigError(
                f"{self.gap} has NaN or infinity, so the loss isn't finite",
                "remove such rows from the data, or fill in the missing values",
            )


class InMemory(NamedTuple):
    """Some rows of a dataset that is two arrays. kind: equal if their samples have one form."""

    x: NDArray[Any]
    y: NDArray[Any]
    kind: Hashable
    rows: Rows


@dataclass
class Source:
    """A dataset with row numbers.

    name: of the function that returned it.
    arrays: all samples as one batch, if they are tensors in memory; else they are in `dataset`.
    columns: further values of each sample, for partitions.
    workers: number of processes that read ahead.
    notes: what the user should know about how it is read.
    gaps: rows of `arrays` with NaN or infinity.
    inner_columns: those that a partition has read from the samples themselves.
    is_read_singly: the run's batches have one sample, so samples needn't be stacked.
    headers: of the data frames among its inputs.
    loader: the settings of the `DataLoader` that it came in, which the method has too.
    """

    name: str
    size: int
    arrays: tuple[Any, Any] | None = None
    dataset: Any = None
    collate: Callable[[list[Any]], Any] | None = None
    columns: dict[str, NDArray[Any]] = field(default_factory=dict)
    workers: int = 0
    worker_init: Callable[[int], None] | None = None
    notes: tuple[str | Doubt, ...] = ()
    gaps: Sequence[int] = ()
    inner_columns: dict[str, NDArray[Any]] = field(default_factory=dict)
    is_read_singly: bool = False
    conversion: Conversion | None = None
    headers: tuple[str, ...] = ()
    loader: Mapping[str, int] = field(default_factory=dict)

    def converted(self, conversion: Conversion) -> "Source":
        if self.arrays is None:
            return replace(self, conversion=conversion)
        arrays = conversion(*self.arrays)
        return replace(self, arrays=arrays, gaps=_gaps(arrays, self.size))

    def __getitem__(self, rows: Rows) -> Samples:
        if self.arrays is None:
            x, y = self.batch_of(self.fetch(rows))
        else:
            # For a few rows `index_select` takes a third of the time of indexing.
            take = methodcaller("index_select", 0, torch.from_numpy(rows.copy()))
            x, y = map_tensors(take, self.arrays[0]), map_tensors(take, self.arrays[1])
        gaps = _gaps((x, y), len(rows)) if self.arrays is None or self.gaps else ()
        gap = f"row {rows[gaps[0]]} of `{self.name}`" if gaps else None
        return Samples(x, y, len(rows), gap)

    @cached_property
    def form(self) -> str | None:
        """The shapes and dtypes of a sample; None unless all are tensors in memory."""
        if self.arrays is None:
            return None
        parts = tensors_by_path(self.arrays)
        return repr([(path, each.dtype, *each.shape[1:]) for path, each in parts])

    @cached_property
    def as_numpy(self) -> tuple[NDArray[Any], NDArray[Any], Hashable] | None:
        """Inputs and labels as in `InMemory`; None unless they are one plain tensor each."""
        if self.arrays is None or self.gaps or not all(map(_fits_numpy, self.arrays)):
            return None
        x, y = (each.numpy() for each in self.arrays)
        return x, y, self.form

    def as_loaded(self, rows: Rows) -> Any:
        """Return a batch in the form that a `DataLoader` gives."""
        if self.arrays is None:
            return self._collated(self.fetch(rows))
        x, y = self[rows][:2]
        if y is None:
            return x
        if isinstance(x, dict):  # the name that the labels had isn't kept
            return x | dict.fromkeys(LABELS, y)
        return (*x, y) if isinstance(x, Arguments) else (x, y)

    def unmixed(self) -> "Source":
        """Return the labels as the samples have them. A `collate` may mix them, as MixUp does."""

        def collate(samples: list[Any]) -> tuple[Any, Any]:
            labels = [_with_tensors(_inputs_and_labels(each)[1]) for each in samples]
            return torch.zeros(len(labels)), loading.default_collate(labels)

        return replace(self, collate=collate)

    def read_ahead(self, batches: Sequence[Rows]) -> Iterator[Samples]:
        """Read in the workers. torch seeds them from its global generator."""
        source: Any = _InWorker(self)
        yield from loading.DataLoader(
            source,
            batch_size=None,
            sampler=batches,
            num_workers=self.workers,
            collate_fn=_unchanged,
            worker_init_fn=self.worker_init,
            multiprocessing_context=START_METHOD,
        )

    def fetch(self, rows: Rows) -> list[Any]:
        """Return the samples of a dataset, as it gives them."""
        many = getattr(self.dataset, "__getitems__", None)
        return many(rows.tolist()) if many else [self.dataset[row] for row in rows.tolist()]

    def scan(self) -> list[Rows]:
        """Return all rows, in batches."""
        return cut_rows(np.arange(self.size), self.scanned)

    @property
    def scanned(self) -> int:
        """The number of rows in each batch of `scan`."""
        return 1 if self.is_read_singly else SCAN

    @cached_property
    def is_ragged(self) -> bool:
        """Whether samples differ in size, and the run can do without stacking them."""
        if not self.is_read_singly or self.arrays is not None or self.collate:
            return False
        (first,) = self.fetch(np.arange(1))
        try:
            for row in np.unique(np.concatenate([*map(self.distinct, STACKED), [1 % self.size]])):
                self._collated([first, *self.fetch(np.array([row]))])
        except Unreadable:
            return True
        return False

    def spread(self, count: int) -> Rows:
        """Return up to `count` rows that make a batch. Of ragged samples, it is one many times."""
        rows = self.distinct(count)
        return np.zeros_like(rows) if self.is_ragged else rows

    def distinct(self, count: int) -> Rows:
        """Return up to `count` rows from all over the data, always the same."""
        draw = np.random.Generator(np.random.Philox(key=0))
        return np.sort(draw.choice(self.size, min(count, self.size), replace=False))

    def hint_on_labels(self) -> str:
        """Return a sentence to add to a remedy, if the samples have columns but no labels."""
        x, y = self[np.arange(1)][:2]
        if y is not None or not isinstance(x, dict):
            return ""
        return (
            f". The columns of `{self.name}` are {some_of([*map(str, x)])}, and none is called"
            f" {' or '.join(LABELS)}: if one has the labels, rename it"
        )

    def batch_of(self, samples: list[Any]) -> tuple[Any, Any]:
        x, y = _inputs_and_labels(self._collated(samples))
        return self.conversion(x, y) if self.conversion else (x, y)

    def _collated(self, samples: list[Any]) -> Any:
        if self.collate:
            return self.collate(samples)
        try:
            return loading.default_collate([*map(_with_tensors, samples)])
        except (RuntimeError, TypeError, ValueError) as error:
            raise Unreadable(
                f"returns samples from `{self.name}` that can't be stacked: {error}",
                "define `collate(self, samples)`, which pads or converts them and returns a batch."
                " Samples of different sizes also work with a `batch_size` of 1 in `method` and"
                " `eval`",
            ) from None


def read_across(source_of: Callable[[int], Source], datasets: Rows, rows: Rows) -> Samples:
    """Return one batch of several datasets, as centralised training needs it.

    datasets, rows: (b,) the number of each sample's dataset, and its row there.
    """
    sources = {number: source_of(number) for number in np.unique(datasets).tolist()}
    wanted = [(source, rows[datasets == number]) for number, source in sources.items()]
    places = np.argsort(np.argsort(datasets, kind="stable"))
    if all(source.arrays is None for source in sources.values()):
        fetched = [sample for source, own in wanted for sample in source.fetch(own)]
        batch = wanted[0][0].batch_of([fetched[place] for place in places])
        return Samples(*batch, len(rows))
    parts = [source[own] for source, own in wanted]
    x, y = map_tensors(lambda *each: torch.cat(each)[places], *(part[:2] for part in parts))
    return Samples(x, y, len(rows), next((part.gap for part in parts if part.gap), None))


@dataclass
class _InWorker:
    """Takes the run's code along to a spawned worker, which would read the user's files."""

    source: Source

    def __getitem__(self, rows: Rows) -> Samples:
        return self.source[rows]

    def __reduce__(self) -> tuple[Any, ...]:
        return behind_its_code(self.source)


def _fits_numpy(values: Any) -> bool:
    is_dense = type(values) is Tensor and values.layout == torch.strided and values.is_contiguous()
    return is_dense and values.is_cpu and not values.requires_grad and values.dtype in AS_NUMPY


def source_of(
    data: Any,
    name: str,
    collate: Callable[[list[Any]], Any] | None,
    *,
    singly: bool = False,
    owner: str | None = None,
) -> Source:
    """Return what a task's function has returned as a source. Raises Unreadable.

    singly: batches have one sample, so lists of inputs and labels needn't be stacked.
    owner: the column by which the data are partitioned.
    """
    if collate is None and is_data_frame(data):
        data = _parts_of_frame(data, name, owner)
    if hasattr(data, "edge_index") and not isinstance(data, loading.Dataset):  # a single graph
        data = [data]
    if isinstance(data, loading.DataLoader):
        return _of_loader(data, name, collate)
    ends_in_mapping = isinstance(data, tuple) and len(data) > 2 and isinstance(data[-1], Mapping)
    if ends_in_mapping and (len(data) == 3 or owner in data[-1]):  # else it may be the labels
        return _with_columns(source_of(data[:-1], name, collate, singly=singly), data[-1])
    if collate is None and (whole := _tensors_of(data)) is not None:
        return _of_arrays(whole, name)
    if _are_columns(data):
        if isinstance(data, Mapping) or not (collate or (singly and _has_ragged_list(data))):
            return _of_arrays(data, name)
        _check_lengths([*map(len, data)], name)
        data = [*zip(*data, strict=True)]
    if isinstance(data, loading.IterableDataset | Iterator):
        note = f"`{name}` has no row numbers, so it is read once and kept in memory"
        return replace(source_of(_listed(data, name), name, collate), notes=(note,))
    if not hasattr(data, "__getitem__") or not hasattr(data, "__len__") or isinstance(data, str):
        raise _unknown(name, f"it is `{type(data).__name__}`")
    if isinstance(data, list) and data and _is_dataset(data[0]):
        raise _unknown(name, "it has several datasets")
    # A format would replace the transform of a Hugging Face dataset. Collators take plain lists.
    if hasattr(data, "with_format") and not (collate or getattr(data, "format", {}).get("type")):
        data = data.with_format("torch")
    _check_lengths([len(data)], name)
    return Source(name, len(data), dataset=data, collate=collate)


def _parts_of_frame(frame: Any, name: str, owner: str | None) -> tuple[Any, ...]:
    labels = [each for each in LABELS if each in frame.columns]
    if len(labels) != 1:
        raise Unreadable(
            f"returns a data frame from `{name}`, and flame can't tell which column has the labels",
            'return inputs and labels, as in `frame.drop(columns="ill"), frame["ill"]`',
        )
    inputs = [each for each in frame.columns if each not in (*labels, owner)]
    owners = {owner: frame[owner]} if name == "train" and owner in frame.columns else {}
    return frame[inputs], frame[labels[0]], owners


def _are_columns(data: Any) -> bool:
    """Whether these are arrays with a row for each sample, and not a list of samples."""
    if isinstance(data, list) and len(data) == 2:
        return not (isinstance(data[1], tuple | Mapping) or hasattr(data[1], "edge_index"))
    return isinstance(data, tuple | Mapping | Tensor | np.ndarray)


def _has_ragged_list(columns: Any) -> bool:
    lists = [each for each in columns if isinstance(each, list)] if type(columns) is tuple else []
    return any(len({getattr(sample, "shape", None) for sample in each}) > 1 for each in lists)


def _is_dataset(data: Any) -> bool:
    return isinstance(data, loading.Dataset | loading.DataLoader) or hasattr(data, "with_format")


def _tensors_of(data: Any) -> tuple[Tensor, ...] | None:
    """Return the tensors of a `TensorDataset`, from which a batch is taken in one go."""
    if type(data) is loading.Subset and (whole := _tensors_of(data.dataset)) is not None:
        return tuple(each[torch.as_tensor(data.indices, dtype=torch.int64)] for each in whole)
    return data.tensors if type(data) is loading.TensorDataset else None


def _of_arrays(data: Any, name: str) -> Source:
    notes: list[str | Doubt] = []

    def convert(values: Any, key: Any = None) -> Any:
        if is_data_frame(values):
            notes.extend(notes_on_dates(values, name))
        if isinstance(values, Mapping):
            return {key: convert(each, key) for key, each in values.items()}
        if _is_dataset(values):
            raise _unknown(name, "it has several datasets")
        if isinstance(values, Tensor):
            return values.detach().cpu()
        if (array := as_array(values, key)).dtype.kind == "U":
            raise Unreadable(
                f"returns texts such as `{array.flat[0]:.40}` from `{name}`",
                "for the numbers of a table, return the column of its `frame`. Encode classes as"
                " 0, 1, 2. For whole texts, define `collate`",
            )
        with warnings.catch_warnings():  # nothing writes to it, and a mapped file isn't copied
            warnings.filterwarnings("ignore", "The given NumPy array is not writable")
            return torch.from_numpy(array)

    try:
        batch = [*map(convert, data)] if isinstance(data, tuple | list) else convert(data)
        x, y = _inputs_and_labels(batch)
        lengths = [*map(len, tensors((x, y)))] or [0]
    except ColumnWithoutNumbers as error:
        sign = "give `read_columns` the sign as `decimal=`, or "
        raise Unreadable(
            f"returns {error} from `{name}`, which is no number",
            (sign if "decimal " in str(error) else "")
            + "drop the column, fill in missing values, or encode it: inputs with"
            " `pandas.get_dummies`, and labels as 0, 1, 2. For whole texts, define `collate`",
        ) from None
    except (TypeError, ValueError, IndexError) as error:
        raise _unknown(name, str(error)) from None
    _check_lengths(lengths, name)
    frames = filter(is_data_frame, data[:-1] if isinstance(data, tuple | list) else ())
    headers = tuple(str(header) for frame in frames for header in frame.columns)
    return Source(
        name, lengths[0], (x, y), notes=(*notes,), gaps=_gaps((x, y), lengths[0]), headers=headers
    )


def _of_loader(loader: Any, name: str, collate: Callable[[list[Any]], Any] | None) -> Source:
    data, sampler = loader.dataset, loader.sampler
    plain = type(sampler) in (loading.SequentialSampler, loading.RandomSampler)
    if type(sampler) is loading.SubsetRandomSampler:
        data, plain = loading.Subset(data, [*map(int, sampler.indices)]), True
    if loader.batch_size is None or not (plain or isinstance(data, loading.IterableDataset)):
        raise Unreadable(
            f"returns a loader with its own sampler from `{name}`, but the method draws batches",
            "return the dataset, or a `Subset` of it",
        )
    own = None if loader.collate_fn is loading.default_collate else loader.collate_fn
    source = source_of(data, name, own or collate)
    source.loader = {"batch_size": loader.batch_size, "drop_last": loader.drop_last}
    workers = loader.num_workers if source.arrays is None else 0
    return replace(source, workers=workers, worker_init=loader.worker_init_fn)


def _with_columns(source: Source, columns: Mapping[str, Any]) -> Source:
    source.columns = {name: np.asarray(values) for name, values in columns.items()}
    for name, values in source.columns.items():
        if values.shape != (source.size,):
            raise Unreadable(
                f"returns a column `{name}` of shape {values.shape} for {source.size} samples from"
                f" `{source.name}`",
                "return one value per sample",
            )
    return source


def _listed(stream: Iterable[Any], name: str) -> loading.Subset[Any]:
    samples: Any = []
    size = 0
    for each in stream:
        samples.append(each)
        size += 1024 + size_of(_with_tensors(each))
        if size > STREAM_BYTES:
            raise Unreadable(
                f"returns a stream of more than {STREAM_BYTES >> 20} MiB from `{name}`",
                "return a dataset with `__len__` and `__getitem__`, which isn't kept in memory",
            )
    return loading.Subset(samples, range(len(samples)))


def _check_lengths(lengths: Sequence[int], name: str) -> None:
    if len({*lengths}) != 1 or not lengths[0]:
        inputs = next((each for each in lengths if each != lengths[-1]), 0)
        raise Unreadable(
            f"returns {inputs} inputs and {lengths[-1]} labels from `{name}`",
            "return a label for each sample",
        )


def _unknown(name: str, why: str) -> Unreadable:
    return Unreadable(
        f"returns data from `{name}` that can't be read: {why}",
        "return (x, y), a dataset or a loader. Define `collate` for texts or rows of different"
        " lengths, unless you use a `batch_size` of 1, and `client_train` for a dataset per client",
    )


def _inputs_and_labels(batch: Any) -> tuple[Any, Any]:
    """Split a batch. y is None if it has no labels."""
    if isinstance(batch, Mapping):
        label = next((name for name in LABELS if name in batch), None)
        return {name: each for name, each in batch.items() if name != label}, batch.get(label)
    if not isinstance(batch, tuple | list):
        return batch, getattr(batch, "y", None)
    *x, y = batch if len(batch) > 1 else (batch[0], None)
    if len(x) > 1:
        return Arguments(x), y
    return dict(x[0]) if isinstance(x[0], Mapping) else x[0], y


def _with_tensors(sample: Any) -> Any:
    """Turn lists of numbers into tensors: torch would stack them along the wrong axis."""
    if isinstance(sample, Mapping):
        return {name: _with_tensors(each) for name, each in sample.items()}
    if type(sample) is tuple:
        return tuple(map(_with_tensors, sample))
    if isinstance(sample, list) and all(isinstance(each, int | float) for each in sample):
        return torch.tensor(sample)
    if isinstance(sample, np.ndarray) and sample.dtype.kind in "biuf":
        return torch.from_numpy(sample.copy())
    return int(sample) if isinstance(sample, np.uint64) else sample  # torch can't stack those


def _gaps(batch: Any, size: int) -> list[int]:
    """Return the places of the samples with NaN or infinity."""
    for each in tensors(batch):
        if each.is_floating_point() and each.shape[:1] == (size,) and not each.sum().isfinite():
            return (~each.isfinite()).reshape(size, -1).any(1).nonzero().flatten().tolist()
    return []


def _unchanged(samples: Any) -> Any:
    return samples
