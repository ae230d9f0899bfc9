"""Finds the data among a user's variables, which stay out of a run's folder.

Data are all tables, and any array, list, dict or text that is larger than a list of class weights
or of class names. A library's object that holds some counts as a whole if it has its own way to be
pickled, since it may need them to be loaded. Other objects are looked into, so the subsets of a
data set still share it. A torch module holds weights, and no data.
"""

import sys
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from math import prod
from numbers import Number
from pathlib import PurePath
from types import BuiltinMethodType, CellType, FunctionType, MethodType, ModuleType
from typing import Any

from numpy.lib.npyio import NpzFile

from flame.user_code.module_digests import is_array, is_tool
from flame.user_code.modules import is_own
from flame.user_code.script_settings import MOST_ENTRIES, entries_of, is_table

MOST_NUMBERS, MOST_TEXTS, LONGEST_TEXT = 128, 16, 2_000
DEEPEST = 8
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
