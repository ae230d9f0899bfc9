"""Tables as pandas and scikit-learn give them."""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import zip_longest
from numbers import Real
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from flame.data.number_parser import OddCell, is_number, read_numbers
from flame.errors import ConfigError
from flame.system.warning import Doubt, Refusal, ScoreCaveat
from flame.tasks.pytorch.nested_tensors import map_tensors

Conversion = Callable[[Any, Any], tuple[Any, Any]]
"""Changes the types of inputs and labels."""
MOST_PARTS = 8
"""A longer list holds samples, and not the inputs and labels of all of them."""
TRUTH_VALUES = {"true": "1", "false": "0"}


class ColumnWithoutNumbers(Exception):
    """str() names the column and one of its values."""


def is_data_frame(data: Any) -> bool:
    return hasattr(data, "columns") and hasattr(data, "to_numpy")


def as_array(values: Any, key: Any = None) -> NDArray[Any]:
    """Return a table or a column as an array. Raises ColumnWithoutNumbers.

    NumPy makes objects of numbers beside booleans. key: the name of a column in a mapping.
    """
    array = np.asarray(values.toarray() if hasattr(values, "toarray") else values, order="C")
    if array.dtype.kind in "biufc" or array.ndim not in (1, 2):
        return array
    if array.ndim == 1:
        columns = {key or getattr(values, "name", None): array}
    else:
        columns = dict(zip(getattr(values, "columns", range(len(array.T))), array.T, strict=True))
    if numbers := _written_numbers(columns):
        columns |= numbers
        array = np.column_stack([*columns.values()]).reshape(array.shape)
        if array.dtype != object:
            return array
    for name, column in columns.items():
        for odd in (each for each in column if not isinstance(each, Real | np.bool_)):
            if name is None or np.ndim(odd):  # these are samples for `collate`
                return array
            raise ColumnWithoutNumbers(f"the column `{name}` with the value `{odd!s:.40}`")
    return np.array(array.tolist()) if array.ndim == 1 else array.astype(np.float64)


def _written_numbers(columns: Mapping[Any, NDArray[Any]]) -> dict[Any, NDArray[Any]]:
    """Read the named columns of texts, as `read_columns` gives them. A missing value is NaN."""
    texts = {
        name: [_as_digits((cell or "").strip()) for cell in column]
        for name, column in columns.items()
        if name is not None and all(isinstance(cell, str | None) for cell in column)
    }
    try:
        read = dict(zip(texts, read_numbers([*texts.values()]), strict=True))
    except OddCell as odd:
        what = f"the column `{[*texts][odd.column]}` with the value `{odd.cell:.40}`"
        raise ColumnWithoutNumbers(what + (f" (it {odd})" if is_number(odd.cell) else "")) from None
    return {
        name: np.array(values, np.float64 if None in values else None)
        for name, values in read.items()
        if any(value is not None for value in values)
    }


def _as_digits(cell: str) -> str:
    return TRUTH_VALUES.get(cell.lower(), cell)


def conversions_for(error: Exception) -> list[Conversion]:
    """Return what may mend an error of a model or a loss; nothing if it isn't about types."""
    signs: dict[str, Conversion] = {
        r"(Long|Int\d*|Short|Char|Byte|Bool) and Float": _with_float_inputs,
        r"float64|\b[Dd]ouble": _without_float64,
        r"(int|long|short|char) != float|norm\" not implemented|mixed dtype": _with_float_inputs,
        r"dtype (Long|Int) but expected Float|Float can't be cast to .* Long": _with_float_labels,
        r"(types?:?|to be) Long|not implemented for 'UInt": with_int64,
    }
    what = error.what if isinstance(error, ConfigError) else str(error)
    return [conversion for sign, conversion in signs.items() if re.search(sign, what)]


def in_turn(conversions: Sequence[Conversion], x: Any, y: Any) -> tuple[Any, Any]:
    for conversion in conversions:
        x, y = conversion(x, y)
    return x, y


def with_int64(x: Any, y: Any) -> tuple[Any, Any]:
    def widen(each: torch.Tensor) -> torch.Tensor:
        return each.long() if "int" in str(each.dtype) else each

    inputs = map_tensors(lambda each: each if _are_pixels(each) else widen(each), x)
    return inputs, map_tensors(widen, y)


def _are_pixels(x: torch.Tensor) -> bool:
    """Such bytes need scaling, which another type would keep from them."""
    return x.dtype == torch.uint8 and x.dim() > 2


def _without_float64(x: Any, y: Any) -> tuple[Any, Any]:
    x, y = map_tensors(lambda each: each.float() if each.dtype == torch.float64 else each, (x, y))
    return x, y


def _with_float_inputs(x: Any, y: Any) -> tuple[Any, Any]:
    """One of several inputs may hold the ids of an embedding, so only a single one is changed."""
    return _without_float64(
        x.float() if isinstance(x, torch.Tensor) and not _are_pixels(x) else x, y
    )


def _with_float_labels(x: Any, y: Any) -> tuple[Any, Any]:
    """A table's column of whole numbers is read as integers, whatever the loss needs."""
    return x, y.float() if isinstance(y, torch.Tensor) else y


CONVERSIONS = (_without_float64, with_int64, _with_float_inputs, _with_float_labels)


def notes_on_dates(frame: Any, name: str) -> Iterator[str | Doubt]:
    """Yield a mistake for each column of dates or times, which polars turns into numbers."""
    for column, kind in zip(frame.columns, getattr(frame, "dtypes", ()), strict=False):
        if hasattr(kind, "is_temporal") and kind.is_temporal():
            yield Refusal(
                f"the column `{column}` of `{name}` has dates or times, which the model would get"
                " as large numbers, such as days since 1970",
                "drop it, or convert and scale it",
            )


def columns_of(data: Any) -> list[list[Any]]:
    """Return the names in each data frame of what a task's function has returned."""
    parts = data if type(data) in (tuple, list) and len(data) <= MOST_PARTS else [data]
    return [[*frame.columns] for frame in filter(is_data_frame, parts)]


def in_order_of(columns: list[list[Any]], data: Any) -> Any:
    """Return the data with the columns of each frame in the order of another's `columns_of`."""
    orders = iter(columns)

    def ordered(part: Any) -> Any:
        if not is_data_frame(part):
            return part
        places = {name: place for place, name in enumerate(next(orders, ()))}
        names = sorted(part.columns, key=lambda name: places.get(name, len(places)))
        return part if names == [*part.columns] or len({*names}) < len(names) else part[names]

    return ordered(data) if is_data_frame(data) else type(data)(map(ordered, data))


def unlike_headers(datasets: Mapping[tuple[str, ...], str]) -> Iterator[str | Doubt]:
    """Yield a text if data frames differ. datasets: the first one with each row of headers."""
    one, *others = [*filter(None, datasets)] or [()]
    wrong = [other for other in others if len(other) != len(one) or {*one} & {*other}]
    for other in (wrong or others)[:1]:
        both = next(pair for pair in zip_longest(one, other) if pair[0] != pair[1])
        first, second = ("no column" if name is None else f"the column `{name}`" for name in both)
        what = f"`{datasets[other]}` has {second} where `{datasets[one]}` has {first}"
        if wrong:
            yield Refusal(
                what,
                "align them with `frame.reindex(columns=ALL, fill_value=0)`, or give"
                " `frame.to_numpy()` if their positions match",
            )
        else:
            yield ScoreCaveat(f"{what}. They share no name, so the model takes columns by position")
