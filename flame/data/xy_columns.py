"""Finds the columns of a file of points: the trace of a link, or the curve of a paper.

A header is optional, may be a comment, and may have a row of units. Titles, comments after `#` and
empty rows are left out. Spaces may separate the columns too.
"""

import csv
import re
from collections.abc import Callable, Collection, Iterator
from functools import partial
from itertools import islice, zip_longest
from statistics import multimode
from typing import NamedTuple

from flame.core.input_limits import MAX_LINES
from flame.data.csv_rows import (
    QUOTING,
    TITLE_LINES,
    fields_of,
    find_separator,
    lines_of,
    numbers_in,
    some_of,
    trimmed,
    without_blanks,
)
from flame.data.number_parser import (
    TWOFOLD,
    OddCell,
    is_number,
    is_word,
    proven_signs,
    read_numbers,
    sign_for,
    signs_of,
)
from flame.data.text_files import SMALLER, plain_name
from flame.errors import ConfigError, shown

COMMENT = re.compile(r'^```.*|^([-+\d\t .,;|"eE%]*[\d\t ]|)#(?!N/A|(DIV/0|[A-Z]+)[!?]).*', re.M)
"""What a spreadsheet writes for an error, such as `#VALUE!`, is none. Nor is a part of a remark."""
Row = list[str]


class Points(NamedTuple):
    """A file whose layout is known. An error has no hint if only the caller knows the remedy.

    prose: the titles and comments at the top, and the first row. headers: of one length.
    width: the columns without the remarks at the end. lines: those from the line `first` on.
    is_commented: the header is a comment, so it may be just a heading.
    """

    prose: str
    headers: list[Row]
    width: int
    separator: str
    first: int
    lines: list[str]
    is_commented: bool

    @property
    def titles(self) -> list[Row]:
        """The headers, or else the numbers of the columns."""
        return self.headers or [[*map(str, range(1, self.width + 1))]]

    def title(self, place: int) -> str:
        return " ".join(header[place] for header in self.titles).strip()

    def place(self, is_meant: Callable[[str], object]) -> int | None:
        """Return the only column with such a title, if there is one."""
        for header in reversed(self.titles):
            if len(found := [at for at, title in enumerate(header) if is_meant(title)]) == 1:
                return found[0]
        return None

    def pair(self, x: int | None, y: int | None) -> tuple[int, int]:
        """Fill in the places that no title gave. Raises ConfigError if there is a choice."""
        has_index = self.width > 2 and not self.title(0)  # as pandas and R write it
        others = [at for at in range(has_index, self.width) if at not in (x, y)]
        if (x is None or y is None) and len(others) != [x, y].count(None):
            listed = f"{self.width}: {some_of(self.titles[0])}"
            raise ConfigError(f"it doesn't have two columns, but {listed}", "")
        return others.pop(0) if x is None else x, others.pop(0) if y is None else y

    def read(
        self, *places: int, decimal: str | None = None
    ) -> tuple[list[int], list[list[float | None]]]:
        """Return the line of each row, and the values of these columns. Raises ConfigError.

        decimal: the sign of columns that fit both.
        """
        lines: list[int] = []
        columns: list[Row] = [[] for _ in places]
        needed, size = max(places) + 1, len(self.titles[0])
        is_stray = bool if self.separator == " " else is_number  # other fields are remarks
        for line, row in self.rows():
            if len(row) < needed or (len(row) > size and any(map(is_stray, row[size:]))):
                count = f"{len(without_blanks(row))} instead of {size} fields"
                raise ConfigError(f"line {line} has {count}: {shown(' '.join(row))}", "")
            lines.append(line)
            for at, place in enumerate(places):
                columns[at].append(row[place])
        try:
            return lines, read_numbers(columns, decimal)
        except OddCell as odd:
            what = f"line {lines[columns[odd.column].index(odd.cell)]} has {shown(odd.cell)}"
            hint = "write numbers like 1200 or 0.85; flame reads no dates, so give seconds instead"
            raise ConfigError(f"{what}, which {odd}", hint) from None

    def decimal_sign(self, places: Collection[int]) -> str | None:
        """Return the sign that the file shows, if these columns need one. Raises ConfigError."""
        columns = [*zip_longest(*(row[: self.width] for _, row in self.rows()), fillvalue="")]
        twofold = (
            cell
            for column in (columns[at] for at in places if at < len(columns))
            if len(signs_of(column)) > 1
            for cell in filter(TWOFOLD.match, column)
        )
        if not (cell := max(twofold, key=lambda each: "," in each, default="")):
            return None
        if sign := sign_for(cell, proven_signs(columns, self.separator), self.separator):
            return sign
        mark = "comma" if "," in cell else "point"
        raise ConfigError(f"{shown(cell)} may have a decimal {mark} or one for thousands", "")

    def rows(self) -> Iterator[tuple[int, Row]]:
        lines = (trimmed(line, self.separator) for line in self.lines)
        reader = csv.reader(lines, delimiter=self.separator, skipinitialspace=True, strict=True)
        done = 0
        try:
            for fields in reader:
                for joined in self.lines[done + 1 : reader.line_num]:
                    if is_number(joined.partition(self.separator)[0]):
                        raise csv.Error  # stray quotes have made one remark of several rows
                if any(row := [*map(str.strip, fields)]) and row not in self.headers:
                    yield self.first + done, row
                done = reader.line_num
        except csv.Error:
            what = f"a quote in line {self.first + done} isn't closed at the end of its field"
            raise ConfigError(what, QUOTING) from None


def find_points(text: str, wanted: Collection[str] = ()) -> Points:
    """Raises ConfigError. wanted: plain names of columns, one of which makes a row the header."""
    if text.count("\n") > MAX_LINES:
        raise ConfigError(f"it passes the limit of {MAX_LINES:,} lines", SMALLER)
    written = lines_of(text, "it")
    lines = COMMENT.sub(r"\1", text).split("\n") if "#" in text or "`" in text else written
    filled = [*islice((at for at, line in enumerate(lines) if line.strip()), TITLE_LINES)]
    separator = find_separator([lines[at] for at in filled], by_spaces=True)
    rows = {at: _split(lines[at], separator) for at in filled}
    numeric = {at: places for at, row in rows.items() if (places := numbers_in(row))}
    if not numeric:
        raise ConfigError("it has no numbers", "")
    usual = max(multimode(numeric.values()), key=len)
    start = next(at for at in numeric if numeric[at] >= usual)
    width = max(usual) + 1
    if separator != " " and any(len(row) > 1 for row in rows.values()):
        width = max(width, 2)  # the second column may be empty in most rows

    above = {at: row for at, row in rows.items() if at < start}
    near = range(start)[-TITLE_LINES:]
    comments = {at: _split(written[at].lstrip("# "), separator) for at in near}
    is_header = partial(_is_header, width=width, separator=separator, wanted=wanted)
    titled = [at for at in above if is_header(above[at])][-2:]
    headers = {at: above[at] for at in titled} or dict(
        [(at, row) for at, row in comments.items() if is_header(row)][-1:]
    )
    size = max(map(len, headers.values()), default=width)
    # A row that lacks a number is no title, and its fault must be reported.
    below = (at for at in above if above[at] and at > max(titled, default=-1))
    first = next((at for at in below if _is_like_row(above[at], {width, size})), start)

    for place in range(width, min(size, len(fields_of(lines[start], separator)))):
        if not any(is_word("".join(rows[at][place : place + 1])) for at in rows if at >= start):
            width = place + 1  # it has numbers in a few rows, and no remarks
    prose = "\n".join(written[at] for at in range(first + 1) if at not in headers)
    padded = [row + [""] * (size - len(row)) for row in headers.values()]
    return Points(prose, padded, width, separator, first + 1, lines[first:], not titled)


def _is_header(row: Row, width: int, separator: str, wanted: Collection[str]) -> bool:
    fits = len(row) == width if separator == " " else len(row) >= width
    are_words = all(is_word(cell) or not cell.strip("-") for cell in row)  # `-` is for no unit
    is_of_pandas = row == ["", *map(str, range(len(row) - 1))]  # its columns have no names
    return fits and (are_words or is_of_pandas or any(plain_name(cell) in wanted for cell in row))


def _split(line: str, separator: str) -> Row:
    return without_blanks(fields_of(line, separator))


def _is_like_row(row: Row, sizes: Collection[int]) -> bool:
    return is_number(row[0]) or (len(row) in sizes and not all(map(is_word, row)))
