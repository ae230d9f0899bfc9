"""A curve of a paper, read from a CSV file, to draw beside those of runs."""

import csv
import re
from collections.abc import Sequence
from math import isfinite
from pathlib import Path
from typing import Any

from pydantic import PositiveFloat, model_validator

from flame.data.csv_rows import some_of
from flame.data.text_files import WRITTEN_BYTES, decode_text, plain_name, read_bytes
from flame.data.xy_columns import find_points
from flame.errors import ConfigError
from flame.policies.policy import Frozen

ALL_CURVES = re.compile(r".*\nX,Y(,X,Y)+\n")
"""The start of WebPlotDigitizer's export of several curves. Its first line has their names."""
NAMED = "give two columns, or name them in figs.yaml: `{file: paper.csv, x: round, y: accuracy}`"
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
        try:
            return sorted(self._read(text, x_names))
        except ConfigError as error:
            raise ConfigError(f"`{path}`: {error.what}", error.hint or NAMED) from None

    def _read(self, text: str, x_names: Sequence[str]) -> list[Point]:
        of_x = [*map(plain_name, [self.x] if self.x else x_names)]
        of_y = [plain_name(self.y)] if self.y else []
        table = find_points(text, [*of_x, *of_y])
        x_at = table.place(lambda title: plain_name(title) in of_x)
        y_at = table.place(lambda title: plain_name(title) in of_y)
        for name, place in ((self.x, x_at), (self.y, y_at)):
            if name and place is None:
                listed = f"it has {some_of(table.titles[0])}"
                raise ConfigError(f"it has no single column `{name}`", listed)
        lines, (xs, ys) = table.read(*table.pair(x_at, y_at))
        found = []
        for line, x, y in zip(lines, xs, ys, strict=True):
            if y is None:
                continue
            if x is None or not isfinite(x + y):
                raise ConfigError(f"line {line} has no finite x and y", "complete or remove it")
            found.append((x * self.x_scale, y * self.y_scale))
        if not found:
            raise ConfigError("it has no points", "write a row of x and y for each")
        if not self.y and len(table.titles[0]) > 2 and len(dict(found)) < len(found):
            what = "it has further columns, and an x twice, so it may hold several curves"
            raise ConfigError(what, "give each curve a file of its own")
        return found


def _one_curve(path: Path, text: str, name: str) -> str:
    """Return two columns of an export of several curves, in the same lines."""
    titles, *rows = csv.reader(text.splitlines())
    names = [*map(plain_name, titles[::2])]
    if names.count(plain_name(name)) != 1:
        listed = some_of(titles[::2])
        raise ConfigError(f"`{path}` has no single curve `{name}`", f"name one of {listed}")
    first = 2 * names.index(plain_name(name))
    return "\n".join(["", *(";".join(row[first : first + 2]) for row in rows)])
