"""Takes the data out of the pickles of a user's variables, and puts them back.

Each value is pickled into a file of its own (`data_store`). The run's pickle has only the name of
that file, and the value's shape and dtype. So a run's folder holds no samples, and a `model` that
reads only shapes needs no file.
"""

import os
import sys
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from contextvars import ContextVar
from enum import Enum
from io import BytesIO
from math import prod
from numbers import Number
from pathlib import Path, PurePath
from pickle import PickleBuffer
from types import BuiltinMethodType, CellType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

import numpy as np
from numpy.lib.npyio import NpzFile

from flame.user_code.data_store import (
    MissingData,
    MissingFile,
    Storage,
    is_plain_tensor,
    locate,
    mapped,
    store,
    store_if_large,
)
from flame.user_code.digest_exclusions import is_array, is_tool
from flame.user_code.module_search import is_own
from flame.user_code.project_paths import moved_path
from flame.user_code.script_settings import MOST_ENTRIES, entries_of, is_table, named_entries
from flame.user_code.secret_references import RedactedSecret, SecretsUnpickler
from flame.user_code.secrets import Secrets
from flame.user_code.secrets_in_source import is_written_out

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


def allowing_missing_data() -> AbstractContextManager[object]:
    """Let code that is loaded inside get `MissingData`, for a caller that trains nothing."""
    return _MAY_MISS.set(True)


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


# ---- Finds the data among a script's variables, which stay out of a run's folder.
#
# Data are all tables, and any array, list, dict or text that is larger than a list of class weights
# or of class names. A library's object that holds some counts as a whole if it has its own way to
# be pickled, since it may need them to be loaded. Other objects are looked into, so the subsets of
# a data set still share it. A torch module holds weights, and no data.


MOST_NUMBERS, MOST_TEXTS, LONGEST_TEXT = 128, 16, 2_000
DEEPEST = 8
MOST_LAYERS = 8
"""Items of a list in a module that is taken for a setting, such as the widths of a model."""
_COLLECTIONS = (list, tuple, set, frozenset, deque)
_TEXTS, _METHODS = (str, bytes, PurePath), (MethodType, BuiltinMethodType)
_PICKLING = ("__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__")
_WITHOUT_PARTS = (type, FunctionType, ModuleType, Number, str, bytes)


def data_in(value: Any, outer: tuple[int, ...] = ()) -> Iterator[Any]:
    """Yield the outermost parts of a variable that are data."""
    if id(value) in outer or len(outer) > DEEPEST or is_of_model(value) or is_tool(value):
        return
    if is_data(value):
        yield value
        return
    inner = (found for part in _parts(value) for found in data_in(part, (*outer, id(value))))
    is_plain = (
        isinstance(value, (*_COLLECTIONS, *_METHODS, CellType)) or entries_of(value) is not None
    )
    if is_plain or is_own(type(value)) or _is_only_members(type(value)):
        yield from inner
    elif any(True for _ in inner):
        yield value


def not_written_out(value: Any, depth: int = 0) -> Iterator[Any]:
    """Yield the parts of a module's value but numbers, and texts that the user has written out."""
    entries = named_entries(value, depth)
    if entries and (not isinstance(value, dict) or all(map(is_written_out, entries))):
        yield from (part for it in entries.values() for part in not_written_out(it, depth + 1))
    elif type(value) in (list, tuple) and len(value) <= MOST_LAYERS and depth < DEEPEST:
        yield from (part for it in value for part in not_written_out(it, depth + 1))
    elif isinstance(value, str | PurePath):
        yield from [] if is_written_out(str(value)) else [value]
    elif not (value is None or isinstance(value, Number | type | FunctionType | Enum)):
        yield value


def is_of_model(value: Any) -> bool:
    torch = sys.modules.get("torch")
    return torch is not None and issubclass(type(value), torch.nn.Module | torch.nn.Parameter)


def is_data(value: Any) -> bool:
    """Whether a value itself is data, whatever its parts are."""
    kind = type(value)
    if issubclass(kind, str | bytes | bytearray):
        return len(value) > LONGEST_TEXT
    if issubclass(kind, dict):
        if len(value) > MOST_ENTRIES or is_table(value):
            return True
        return any(type(key) is not str for key in value) and _are_many(value.items())
    if issubclass(kind, _COLLECTIONS):
        return _are_many(value)
    if is_own(kind) or isinstance(value, _WITHOUT_PARTS):
        return False
    if not (hasattr(kind, "shape") or hasattr(kind, "__array__")):
        is_long = not _is_only_members(kind) and prod(shape_of(value) or ()) > MOST_NUMBERS
        return kind is NpzFile or is_long
    dtype, shape = getattr(value, "dtype", None), shape_of(value) or ()
    if not (getattr(dtype, "kind", "?") in "biufc" or hasattr(dtype, "is_floating_point")):
        return bool(shape)  # a table, a column, or an array of texts
    is_list = sum(size > 1 for size in shape) < 2
    return hasattr(kind, "iloc") or prod(shape) > (MOST_NUMBERS if is_list else MOST_TEXTS)


def shape_of(value: Any) -> tuple[int, ...] | None:
    """Return that of an array or a table, or the length of anything else that has one."""
    try:
        return (*map(int, value.shape),) if hasattr(value, "shape") else (len(value),)
    except Exception:  # an object of a user or a library may raise anything
        return None


def _is_only_members(kind: type) -> bool:
    """Whether the pickle of such an object is just its `__dict__`."""
    has_slots = any(vars(each).get("__slots__") for each in kind.__mro__)
    is_usual = all(getattr(kind, name, None) is getattr(object, name, None) for name in _PICKLING)
    return is_usual and not has_slots and bool(kind.__dictoffset__)


def _are_many(items: Collection[Any]) -> bool:
    """Whether there are too many numbers or texts. Rows count with their fields and keys."""
    if len(items) > MOST_NUMBERS:
        return True
    numbers, texts = sum(map(_numbers_in, items)), sum(isinstance(item, _TEXTS) for item in items)
    for item in items:
        if isinstance(item, (*_COLLECTIONS, dict)) or is_own(type(item)):
            fields = [*_parts(item), *(item if isinstance(item, dict) else ())]
            is_long = len(fields) > MOST_TEXTS and (len(items) < 3 or not isinstance(item, dict))
            if is_long and len(items) <= MOST_TEXTS:
                continue  # it is no row, and is looked at by itself
            numbers += sum(map(_numbers_in, fields))
            texts += 2 * sum(isinstance(field, _TEXTS) for field in fields)
    return numbers > MOST_NUMBERS or texts > MOST_TEXTS


def _numbers_in(item: Any) -> int:
    """An array that is data has a file of its own. A smaller one may be a row."""
    return prod(item.shape) if is_array(item) and not is_data(item) else 1


def _parts(value: Any) -> Iterable[Any]:
    kind = type(value)
    if issubclass(kind, _COLLECTIONS):
        return [*value]
    if issubclass(kind, _WITHOUT_PARTS):
        return ()
    if issubclass(kind, _METHODS):
        return [value.__self__]
    if kind is CellType:
        return [value.cell_contents] if value != CellType() else ()
    entries: Mapping[Any, Any] = entries_of(value) or getattr(value, "__dict__", {})
    return [*entries.values(), *(value.args if hasattr(kind, "keywords") else ())]
