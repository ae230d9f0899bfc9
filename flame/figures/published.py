"""A curve of a paper, read from a CSV file, to draw beside those of runs."""

import csv
import re
from collections.abc import Mapping, Sequence
from math import isfinite
from pathlib import Path
from typing import Any

from pydantic import PositiveFloat, model_validator

from flame.data.delimited import some_of, split_rows
from flame.data.files import WRITTEN_BYTES, as_warning, decode_text, plain_name, read_bytes
from flame.errors import ConfigError
from flame.policies.policy import Frozen

DECIMAL_COMMA = re.compile(r"[+-]?(0,\d+|\d+,(\d{1,2}|\d{4,}))([eE][+-]?\d+)?")
"""In `1,000` the comma may also set off the thousands."""
ALL_CURVES = re.compile(r".*\nX,Y(,X,Y)+\n")
"""The start of WebPlotDigitizer's export of several curves. Its first line has their names."""
Point = tuple[float, float]


class Published(Frozen):
    """A curve in a CSV file. A file with two columns, x and then y, can be given by its path alone.

    Of WebPlotDigitizer's export of several curves, the one named like the label is drawn.

    x, y: the names of the columns.
    x_scale, y_scale: factors that give flame's units: seconds, bytes, and fractions for percent.
    file: the path of the CSV file.
    """

    file: str
    x: str | None = None
    y: str | None = None
    x_scale: PositiveFloat = 1.0
    y_scale: PositiveFloat = 1.0

    @model_validator(mode="before")
    @classmethod
    def _from_path(cls, given: Any) -> Any:
        fields = {"file": given} if isinstance(given, str | Path) else given
        has_path = isinstance(fields, dict) and isinstance(fields.get("file"), Path)
        return fields | {"file": str(fields["file"])} if has_path else fields

    def points(self, folder: Path, x_names: Sequence[str] = (), label: str = "") -> list[Point]:
        """Return the points by rising x. Rows without a y are left out. Raises ConfigError.

        x_names: what the column of x is usually called.
        """
        path = folder / self.file
        text = decode_text(read_bytes(path, WRITTEN_BYTES), path)
        if ALL_CURVES.match(text):
            text = _one_curve(path, text, label)
        named = [name for name in (self.x, self.y) if name is not None]
        header, rows = split_rows(text, named, f"`{path}`", as_warning)
        if header and not named and None not in (_number(f.replace(",", ".")) for f in header):
            rows = {min(rows, default=2) - 1: header} | rows
        x, y = self._columns(path, header, x_names)
        if _has_decimal_commas(path, {line: f"{row[x]} {row[y]}" for line, row in rows.items()}):
            rows = {line: [each.replace(",", ".") for each in row] for line, row in rows.items()}
        found = [
            (_cell(path, line, row[x]) * self.x_scale, _cell(path, line, row[y]) * self.y_scale)
            for line, row in rows.items()
            if row[y].strip()
        ]
        if not found:
            raise ConfigError(f"`{path}` has no points", "write a row of x and y for each")
        return sorted(found)

    def _columns(self, path: Path, header: list[str], x_names: Sequence[str]) -> tuple[int, int]:
        """Return the places of x and y."""
        plain, listed = [*map(plain_name, header)], some_of(header) or "none"
        for name in (self.x, self.y):
            if name is not None and plain.count(plain_name(name)) != 1:
                raise ConfigError(f"`{path}` has no single column `{name}`", f"it has {listed}")
        wanted = x_names if self.x is None else [self.x]
        x = next((plain.index(name) for name in map(plain_name, wanted) if name in plain), None)
        y = None if self.y is None else plain.index(plain_name(self.y))
        if x is not None and y is not None:
            return x, y
        if len(header) != 2:
            raise ConfigError(
                f"`{path}` doesn't have two columns, but {len(header)}: {listed}",
                "name those to draw in figs.yaml, as in `{file: paper.csv, x: round, y: accuracy}`",
            )
        first = x if x is not None else 0 if y is None else 1 - y
        return first, 1 - first


def _one_curve(path: Path, text: str, name: str) -> str:
    """Return two columns of an export of several curves, in the same lines."""
    titles, *rows = csv.reader(text.splitlines())
    names = [*map(plain_name, titles[::2])]
    if names.count(plain_name(name)) != 1:
        listed = some_of(titles[::2])
        raise ConfigError(f"`{path}` has no single curve `{name}`", f"name one of {listed}")
    first = 2 * names.index(plain_name(name))
    return "\n".join(["", *(";".join(row[first : first + 2]) for row in rows)])


def _has_decimal_commas(path: Path, rows: Mapping[int, str]) -> bool:
    """Raises ConfigError for a point beside them, since `1.200` is then more than a thousand."""
    has_commas = any(map(DECIMAL_COMMA.fullmatch, re.split(r"[\s%]+", " ".join(rows.values()))))
    line = next((line for line, text in rows.items() if "." in text), None)
    if has_commas and line is not None:
        raise ConfigError(
            f"`{path}` has decimal commas, but a point in line {line}",
            "write numbers without marks for the thousands, like 1200",
        )
    return has_commas


def _cell(path: Path, line: int, text: str) -> float:
    value = _number(text)
    if value is None:
        raise ConfigError(
            f"`{path}` has `{text}` in line {line}, which isn't a plain number",
            "write it like 1200 or 0.85, or leave a missing y empty",
        )
    return value


def _number(text: str) -> float | None:
    digits = text.strip().removesuffix("%").strip()
    try:
        value = float(digits)
    except ValueError:
        return None
    return (value / 100 if "%" in text else value) if isfinite(value) else None
