"""Takes the data out of the pickles of a user's variables, and puts them back.

Each value is pickled into a file of its own (`arrays`). The run's pickle has only the name of that
file, and the value's shape and dtype. So a run's folder holds no samples, and a `model` that reads
only shapes needs no file.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from io import BytesIO
from pathlib import Path
from pickle import PickleBuffer
from types import FunctionType
from typing import Any, NamedTuple

import numpy as np

from flame.user_code.arrays import (
    MissingData,
    MissingFile,
    Storage,
    is_plain_tensor,
    locate,
    mapped,
    store,
    store_if_large,
)
from flame.user_code.data_values import MOST_NUMBERS, data_in, is_of_model, shape_of
from flame.user_code.modules import is_own
from flame.user_code.project_paths import moved_path
from flame.user_code.secrets import Secrets
from flame.user_code.withheld import RedactedSecret, SecretsUnpickler

_MAY_MISS = ContextVar("may_miss_data", default=False)


class DataReference(NamedTuple):
    """What stored pickles have in place of a value.

    files: the names of its pickle and of that pickle's large arrays.
    shared: the user's classes, functions and torch modules that it holds, which stay outside.
    """

    number: int
    files: Sequence[str]
    shared: Sequence[Any]
    variable: str
    shape: tuple[int, ...] | None
    dtype: Any


class PicklePart:
    """What a pickler asks about each object: one for a run's pickle, and one for each value."""

    def __init__(self, whole: DataFiles, *, is_value: bool = False) -> None:
        self.whole, self._is_value = whole, is_value
        self.arrays: list[Path] = []
        self.shared: dict[int, tuple[int, Any]] = {}

    def stays_in_pickle(self, buffer: PickleBuffer) -> bool:
        if (file := store_if_large(buffer.raw())) is not None:
            self.arrays.append(file)
        return file is None

    def persistent_id(self, value: Any) -> Any:
        """Raises ValueError if a file can't be written."""
        if not self._is_value:
            return self.whole.refer(value) or self.whole.secrets.persistent_id(value)
        if is_own(value) if isinstance(value, type | FunctionType) else is_of_model(value):
            return self.shared.setdefault(id(value), (len(self.shared), value))[0]
        return self.whole.secrets.persistent_id(value)


class DataFiles:
    """files: all that the pickles need.

    make_pickler: returns one that writes to a file, and asks a `PicklePart`.
    """

    def __init__(
        self, secrets: Secrets, make_pickler: Callable[[BytesIO, PicklePart], Any]
    ) -> None:
        self.secrets, self._make_pickler = secrets, make_pickler
        self.files: dict[str, None] = {}
        self._found: dict[int, tuple[str, Any]] = {}
        self._references: dict[int, DataReference] = {}
        self._storages: dict[tuple[int, int], Storage] = {}

    def find(self, name: str, variable: Any) -> None:
        """Note the data in a variable. Other lists and dicts of a pickle are parts of its code."""
        for part in data_in(variable):
            self.add(name, part)

    def add(self, name: str, value: Any) -> None:
        self._found.setdefault(id(value), (name, value))

    def refer(self, value: Any) -> DataReference | None:
        value = self.secrets.stand_in(value)
        if id(value) not in self._found or type(value) is RedactedSecret or is_plain_tensor(value):
            return None
        if id(value) not in self._references:
            part = PicklePart(self, is_value=True)
            self._make_pickler(file := BytesIO(), part).dump(value)
            files = [store(file.getbuffer()), *part.arrays]
            self.files |= dict.fromkeys(map(Path.as_posix, files))
            self._references[id(value)] = DataReference(
                len(self._references),
                [each.name for each in files],
                [each for _, each in part.shared.values()],
                self._found[id(value)][0],
                shape_of(value),
                _dtype_of(value),
            )
        # A shared class may refer to the value again, while the first reference is being written.
        reference = self._references[id(value)]
        return reference._replace(shared=[*reference.shared])

    def reduce_tensor(self, value: Any) -> Any:
        """Reduce a tensor to its memory, which all its views share. A few rows have all data."""
        if not is_plain_tensor(value) or not (memory := value.untyped_storage()).nbytes():
            return NotImplemented
        key = memory.data_ptr(), memory.nbytes()
        storage = self._storages.setdefault(key, Storage(memory))
        if found := self._found.get(id(value)):
            self.add(found[0], storage.content)
        elif memory.nbytes() > max(value.nbytes, MOST_NUMBERS * value.element_size()):
            self.add("a tensor", storage.content)
        return storage.view(value)


def _dtype_of(value: Any) -> np.dtype | None:
    """That of another library may list the categories of a column."""
    dtype = getattr(value, "dtype", None) if hasattr(type(value), "dtype") else None
    return dtype if isinstance(dtype, np.dtype) else None


@contextmanager
def allowing_missing_data() -> Iterator[None]:
    """Let code that is loaded inside get `MissingData`, for a caller that trains nothing."""
    token = _MAY_MISS.set(True)
    try:
        yield
    finally:
        _MAY_MISS.reset(token)


class DataUnpickler(SecretsUnpickler):
    """Raises MissingFile, unless that is allowed.

    files: as the run names them. folder: where the script is now, to which its paths then lead.
    """

    def __init__(
        self,
        pickled: bytes,
        held: Mapping[str, bytes],
        buffers: Iterable[memoryview] = (),
        files: Iterable[str] = (),
        folder: Path | None = None,
    ) -> None:
        super().__init__(pickled, held, buffers)
        self._files, self._folder = {Path(each).name: each for each in files}, folder
        self._shared: Sequence[Any] = ()
        self._values: dict[int, Any] = {}

    def persistent_load(self, reference: Any) -> Any:
        if type(reference) is int:
            return self._shared[reference]
        if type(reference) is list:
            kind, path, folder = reference
            return kind(moved_path(os.fsdecode(path), Path(os.fsdecode(folder)), self._folder))
        if type(reference) is not DataReference:
            return super().persistent_load(reference)
        if reference.number not in self._values:
            self._values[reference.number] = self._read(reference)
        return self._values[reference.number]

    def _read(self, reference: DataReference) -> Any:
        try:
            files = (locate(self._files.get(name, name)) for name in reference.files)
            pickled, *buffers = map(mapped, files)
        except MissingFile as error:
            if not _MAY_MISS.get():
                raise
            self.is_complete = False
            return MissingData(error, reference.variable, reference.shape, reference.dtype)
        inner = DataUnpickler(bytes(pickled), self._held, buffers, folder=self._folder)
        inner._shared = reference.shared
        value = inner.load()
        self.is_complete &= inner.is_complete
        return value
