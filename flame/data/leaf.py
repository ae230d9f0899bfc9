"""Reads LEAF's JSON sample by sample, so that little more than its arrays is ever in memory.

As Python objects the numbers of FEMNIST take twenty times as much. Only well-formed files in UTF-8
are read here. Any other raises `Unusual` and is left to the reader of tables, which takes more
forms and says where a mistake is.
"""

import codecs
import lzma
import zlib
from array import array
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import ijson
import numpy as np
from numpy.typing import NDArray

from flame.data.json_records import leaf_input
from flame.data.text_files import PACKED

Events = Iterator[tuple[str, Any]]
BUFFER = 1 << 13
"""Bytes that are parsed at once. Their events take twenty times as much."""
FAILURES = (ijson.JSONError, OSError, EOFError, ValueError, TypeError, KeyError, OverflowError)


class Unusual(Exception):
    """A file isn't what LEAF's scripts write."""


class Leaf:
    """The samples of some files, in the order of their lists `users`.

    users, counts: each user, and the number of its samples.
    """

    def __init__(self, files: Sequence[Path]) -> None:
        """Raises Unusual."""
        self.users: list[Any] = []
        self.counts: list[int] = []
        self.y: list[Any] = []
        self._numbers, self._texts = array("f"), list[str]()
        self._width, self._size = 0, 0
        self._spans: list[range] = []
        for file in files:
            try:
                self._read(file)
            except (*FAILURES, StopIteration, zlib.error, lzma.LZMAError) as error:
                raise Unusual from error
        if not self.y or (self._texts and self._numbers):
            raise Unusual

    def x(self) -> NDArray[Any]:
        """Return the inputs: float32 (n, features), or texts (n,)."""
        if self._texts:
            found = np.array(self._texts, dtype=object)
        else:
            found = np.frombuffer(self._numbers, np.float32).reshape(-1, self._width)
        order = np.concatenate([np.arange(span.start, span.stop) for span in self._spans])
        return found if np.array_equal(order, np.arange(len(found))) else found[order]

    def _read(self, file: Path) -> None:
        with ExitStack() as opened:
            stream: Any = opened.enter_context(file.open("rb"))
            for start, module in PACKED.items():
                if stream.peek(len(start)).startswith(start):
                    stream = opened.enter_context(module.open(stream))
            if stream.peek(3).startswith(codecs.BOM_UTF8):
                stream.read(3)
            events = ijson.basic_parse(stream, buf_size=BUFFER, use_float=True)
            held: dict[str, Any] = {}
            for key in _keys(events):
                if key == "user_data":
                    held[key] = {user: self._user(user, events) for user in _keys(events)}
                else:
                    held[key] = _value(events)
            if next(events, None) or not isinstance(held["users"], list):
                raise Unusual
        for user in held["users"]:
            span, y = held["user_data"][str(user)]
            self.users.append(user)
            self.counts.append(len(span))
            self._spans.append(span)
            self.y += y

    def _user(self, user: str, events: Events) -> tuple[range, list[Any]]:
        """Store the inputs of a user, and return their positions and its labels."""
        start, y = self._size, None
        for key in _keys(events):
            if key == "x":
                for x in _inputs(events):
                    self._store(leaf_input(x, user))
            elif key == "y":
                y = _value(events)
            else:
                _value(events)
        if not isinstance(y, list) or len(y) != self._size - start or None in y:
            raise Unusual
        return range(start, self._size), y

    def _store(self, x: str | list[Any]) -> None:
        self._size += 1
        if isinstance(x, str):
            self._texts.append(x)
            return
        self._width = self._width or len(x)
        if not x or len(x) != self._width:
            raise Unusual
        self._numbers.fromlist(x)


def _keys(events: Events) -> Iterator[str]:
    """Yield the keys of the next object. The caller reads the value of each."""
    if next(events)[0] != "start_map":
        raise Unusual
    seen = set()
    for event, key in events:
        if event == "end_map":
            return
        if key in seen:
            raise Unusual
        seen.add(key)
        yield key


def _inputs(events: Events) -> Iterator[str | list[Any]]:
    """Yield the items of the next list, which are texts or flat lists."""
    if next(events)[0] != "start_array":
        raise Unusual
    for event, value in events:
        if event == "end_array":
            return
        if event == "string":
            yield value
        elif event == "start_array":
            yield _flat_list(events)
        else:
            raise Unusual


def _flat_list(events: Events) -> list[Any]:
    items: list[Any] = []
    for event, value in events:
        if value is None:  # a bracket, or null
            if event == "end_array":
                return items
            break
        items.append(value)
    raise Unusual


def _value(events: Events) -> Any:
    """Return the next value, whole."""
    builder, depth = ijson.ObjectBuilder(), 0
    for event, value in events:
        builder.event(event, value)
        depth += event.startswith("start_") - event.startswith("end_")
        if not depth:
            return builder.value
    raise Unusual
