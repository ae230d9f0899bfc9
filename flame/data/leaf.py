"""Reads LEAF's JSON user by user, so that little more than its arrays is ever in memory.

As Python objects the numbers of FEMNIST take twenty times as much. Only well-formed files in UTF-8
are read here. Any other raises `Unusual` and is left to the reader of tables, which takes more
forms and says where a mistake is.
"""

import codecs
import lzma
import zlib
from array import array
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import ijson
import numpy as np
from numpy.typing import NDArray

from flame.data.json_records import leaf_input
from flame.data.text_files import PACKED

Samples = tuple[NDArray[Any], list[Any], list[Any]]
"""The inputs, as float32 (n, features) or as texts (n,), and the label and the user of each."""
FAILURES = (
    *(ijson.JSONError, OSError, EOFError, zlib.error, lzma.LZMAError),
    *(ValueError, TypeError, KeyError, OverflowError),
)


class Unusual(Exception):
    """A file isn't what LEAF's scripts write."""


def read_samples(files: Sequence[Path]) -> Samples:
    """Return the samples of some files, in the order of their lists `users`. Raises Unusual."""
    x, y, users = [], [], []
    try:
        for user, inputs, labels in (each for file in files for each in _users(file)):
            if not isinstance(labels, list) or len(labels) != len(inputs) or None in labels:
                raise Unusual
            x += [inputs] if labels else []
            y += labels
            users += [user] * len(labels)
        return np.concatenate(x), y, users
    except FAILURES as error:
        raise Unusual from error


def _users(file: Path) -> list[tuple[Any, NDArray[Any], Any]]:
    held = {}
    with _opened(file) as stream:
        for name, own in ijson.kvitems(stream, "user_data", use_float=True):
            if name in held:
                raise Unusual
            held[name] = _inputs([leaf_input(x, name) for x in own["x"]]), own["y"]
    with _opened(file) as stream:
        users = next(ijson.items(stream, "users", use_float=True), None)
    if not isinstance(users, list):
        raise Unusual
    return [(user, *held[str(user)]) for user in users]


def _inputs(given: list[Any]) -> NDArray[Any]:
    if all(isinstance(x, str) for x in given):
        return np.array(given, object)
    return np.stack([array("f", x) for x in given])  # NumPy alone would take a null or a text


@contextmanager
def _opened(file: Path) -> Iterator[Any]:
    with ExitStack() as opened:
        stream: Any = opened.enter_context(file.open("rb"))
        for start, module in PACKED.items():
            if stream.peek(len(start)).startswith(start):
                stream = opened.enter_context(module.open(stream))
        if stream.peek(3).startswith(codecs.BOM_UTF8):
            stream.read(3)
        yield stream
