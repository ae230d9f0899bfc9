"""Tables as pandas and scikit-learn give them."""

import re
from collections.abc import Callable, Iterator, Mapping
from itertools import islice, pairwise, zip_longest
from numbers import Real
from typing import Any

import numpy as np
import torch
from numpy.typing import NDArray

from flame.errors import ConfigError
from flame.system.warning import ScoreCaveat
from flame.tasks.pytorch.nested import map_tensors

Conversion = Callable[[Any, Any], tuple[Any, Any]]
"""Changes the types of inputs and labels."""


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
    for name, column in columns.items():
        for odd in (each for each in column if not isinstance(each, Real | np.bool_)):
            if name is None or np.ndim(odd):  # these are samples for `collate`
                return array
            raise ColumnWithoutNumbers(f"the column `{name}` with the value `{odd!s:.40}`")
    return np.array(array.tolist()) if array.ndim == 1 else array.astype(np.float64)


def conversion_for(error: ConfigError) -> Conversion | None:
    """Return what may mend an error of a model or a loss; None if it isn't about types."""
    if re.search(r"(Long|Int|Short|Bool) and Float", error.what):
        return _with_float_inputs
    return _without_float64 if re.search(r"float64|\b[Dd]ouble", error.what) else None


def _without_float64(x: Any, y: Any) -> tuple[Any, Any]:
    x, y = map_tensors(lambda each: each.float() if each.dtype == torch.float64 else each, (x, y))
    return x, y


def _with_float_inputs(x: Any, y: Any) -> tuple[Any, Any]:
    """One of several inputs may hold the ids of an embedding, so only a single one is changed."""
    return _without_float64(x.float() if isinstance(x, torch.Tensor) else x, y)


def unlike_headers(datasets: Mapping[tuple[str, ...], str]) -> Iterator[str]:
    """Yield a warning if data frames differ. datasets: the first one with each row of headers."""
    for one, other in islice(pairwise(filter(None, datasets)), 1):
        both = next(pair for pair in zip_longest(one, other) if pair[0] != pair[1])
        first, second = ("no column" if name is None else f"the column `{name}`" for name in both)
        yield ScoreCaveat(
            f"`{datasets[other]}` has {second} where `{datasets[one]}` has {first}, but the model"
            " takes columns by position; align them with `frame.reindex(columns=ALL, fill_value=0)`"
        )
