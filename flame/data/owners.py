"""The one rule for the owners of samples, whatever the task and the format of its file.

Spaces around a name and the Unicode form of its accents don't matter, and `7`, `"7"` and `7.0` are
one owner. If all owners are numbers they are sorted by value, otherwise as text. `007` is text.
Names that differ only in their numbers go by those, so `client_2` comes before `client_10`.
"""

import re
from collections.abc import Iterator, Sequence
from decimal import Decimal
from os.path import commonpath
from pathlib import Path
from typing import Any, NamedTuple
from unicodedata import normalize

import numpy as np
from numpy.typing import NDArray

from flame.data.name_order import MISSING, by_numbers, natural, spelling

NUMBER = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?")
WHOLE = re.compile(r"(-?(?:0|[1-9][0-9]*))\.0")
POINTED_OUT = 5
"""Doubtful names that get a line of their own."""
BY_FILE = "file"
"""The column of owners that tables get from `file_owners`, unless they have it."""


class Owners(NamedTuple):
    """names: in sorted order. numbers: (n,) the position of each sample's owner among them."""

    names: list[str]
    numbers: NDArray[np.int64]

    @property
    def counts(self) -> NDArray[np.int64]:
        """The number of samples of each owner."""
        return np.bincount(self.numbers, minlength=len(self.names))

    def doubts(self, column: str) -> Iterator[str]:
        """Yield a line for names that are probably mistakes. They stay owners of their own."""
        counts = dict(zip(self.names, self.counts.tolist(), strict=True))
        spelled = {name: spelling(name) for name in counts}
        usual = {spelled[name]: name for name in sorted(counts, key=counts.__getitem__)}
        lines = []
        for name, count in counts.items():
            if not name or name.lower() in MISSING:
                doubt = "looks like a missing value"
            elif usual[spelled[name]] != name:
                doubt = f"may be another spelling of {usual[spelled[name]]!r}"
            else:
                continue
            share = f"{count} of {len(self.numbers)} samples"
            lines.append(f"the owner {name!r} in `{column}` ({share}) {doubt}")
        yield from lines[:POINTED_OUT]
        if len(lines) > POINTED_OUT:
            yield f"{len(lines) - POINTED_OUT} more owners in `{column}` may be mistakes"


def is_numeric(values: NDArray[Any]) -> bool:
    """Whether the owners are simply the distinct values of a column."""
    return values.dtype.kind not in "OSU"


def doubts_about(values: NDArray[Any], column: str) -> Iterator[str]:
    """Yield the `doubts` of a column. Integers have one spelling, and none stands for missing."""
    if values.dtype.kind not in "iu":
        yield from number_owners(values).doubts(column)


def count_owners(values: NDArray[Any]) -> int:
    """Return how many names `number_owners` finds, without numbering the samples."""
    if is_numeric(values):
        return len(np.unique(values))
    written = values.tolist() if values.dtype.kind == "U" else map(_as_text, values.tolist())
    return len({*map(owner_name, set(written))})


def number_owners(values: NDArray[Any], *, are_classes: bool = False) -> Owners:
    """Return the owners of a column with a value for each sample.

    are_classes: names stay sorted as text, as torchvision and the readers of pictures have them.
    """
    if is_numeric(values):
        distinct, numbers = np.unique(values, return_inverse=True)
        return Owners([*map(owner_name, distinct)], numbers)
    written = values.tolist()
    if values.dtype.kind != "U":
        written = [*map(_as_text, written)]
    name_of = {text: owner_name(text) for text in set(written)}
    names = sorted(set(name_of.values()))
    if all(map(NUMBER.fullmatch, names)):
        names.sort(key=Decimal)
    elif not are_classes:
        names = by_numbers(names)
    number_of = {name: number for number, name in enumerate(names)}
    of_text = {text: number_of[name] for text, name in name_of.items()}
    return Owners(names, np.fromiter(map(of_text.__getitem__, written), np.int64, len(written)))


def file_owners(files: Sequence[Path]) -> list[str]:
    """Return an owner for each file, such as `02: site2.csv`.

    Numbers in paths are sorted by value. The place in front keeps that order wherever it is stored.
    """
    folder = commonpath([file.parent for file in files])
    names = [file.relative_to(folder).as_posix() for file in files]
    in_order = sorted(names, key=natural)
    places = {name: place for place, name in enumerate(in_order)}
    return [f"{places[name]:0{len(str(len(names)))}}: {name}" for name in names]


def owner_name(value: object) -> str:
    """Return the form in which owners are compared."""
    if type(value) is str and value.isascii() and value.isalnum():  # as most ids are
        return value
    name = normalize("NFC", _as_text(value)).strip()
    whole = WHOLE.fullmatch(name)
    return whole[1] if whole else name


def _as_text(value: object) -> str:
    return value.decode(errors="backslashreplace") if isinstance(value, bytes) else str(value)
