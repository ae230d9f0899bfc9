"""Reads pickles of plain values, the form of FedScale's device files, without running code."""

import pickle
from collections import OrderedDict
from functools import partial
from io import BytesIO
from typing import Any

import numpy as np

from flame.errors import ConfigError


class _NumberType:
    """Stands in for a NumPy dtype, whose own state could declare objects."""

    def __init__(self, code: str, *flags: bool) -> None:
        self.code = code

    def __setstate__(self, state: tuple[Any, ...]) -> None:
        self.code = state[1] + self.code


class _PlainValues(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        match module.partition(".")[0], name:
            case "collections", "OrderedDict":
                return OrderedDict
            case "numpy", "dtype":
                return partial(_NumberType)  # a pickle could alter the class itself
            case "numpy", "scalar":
                return lambda kind, raw: np.frombuffer(raw, kind.code).item()
        raise pickle.UnpicklingError(f"it needs `{module}.{name}`")


def read_pickle(raw: bytes, path: str) -> Any:
    """Return the dicts, lists, numbers and texts of a pickle. Raises ConfigError for any other."""
    try:
        return _PlainValues(BytesIO(raw)).load()
    except Exception as error:  # a damaged pickle can raise anything
        what = f"`{path}` isn't a pickle of plain values: {error}"
        raise ConfigError(what, "if you trust it, load it and save it as JSON") from None
