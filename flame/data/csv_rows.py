"""Splits CSV and TSV text into rows, and knows the line of each.

Python's `csv` does the splitting: polars can't say in which line a row begins, and accepts quotes
that join rows.
"""

import csv
import re
from collections import Counter
from collections.abc import Collection, Sequence
from itertools import pairwise
from statistics import mode
from typing import NamedTuple

from flame.core.input_limits import MAX_LINE_LETTERS
from flame.data.number_parser import is_number, is_word
from flame.data.text_files import SMALLER, Say, plain_name
from flame.errors import ConfigError, shown

SEPARATORS = ",;\t|"
BY_RARITY = "\t;| ,"
"""Of equally good separators the first counts, as commas and spaces also occur in values."""
WORD = re.compile(r"[\w.+-]+")
NUMBER = re.compile(r"[0-9.,eE+-]+")
UNCUT = re.compile('[\t;|"]')
"""Within fields, these show that a line may have been cut at the wrong sign: `id;1,2,3`."""
TITLE_LINES = 100
"""Lines in which the header is looked for."""
QUOTING = 'write a text that has a separator, a line end or a quote in quotes: "so, ""like"" this"'

Rows = dict[int, list[str]]
"""Fields, by the number of the line in which the row begins."""


class TableLayout(NamedTuple):
    """top: the number of the header's line; 0 for none. line: the header, or a usual row."""

    top: int
    separator: str
    header: list[str]
    line: str


def split_rows(
    text: str, wanted: Collection[str], where: str, say: Say, *, has_header: bool = True
) -> tuple[list[str], Rows, str]:
    """Return the header, rows of its length, and the separator; no rows if a column is lacking.

    The columns of a table without a header are called 1, 2 and so on. A table is read in that way
    also if only such numbers are wanted, and its first line doesn't have them.

    Raises ConfigError with the line of a row that doesn't fit.
    """
    lines, names = lines_of(text, where), set(map(plain_name, wanted))
    layout = _find_header(lines, names) if has_header else _numbered(lines)
    if has_header and names and all(map(str.isdecimal, names)):
        layout = _by_numbers(layout, lines, names, where, say)
    top, separator, header, _ = layout
    plain = list(map(plain_name, header))
    if not header or not names <= set(plain):
        return header, {}, separator
    needed = max((plain.index(name) + 1 for name in names), default=1)
    width = len(fields_of(layout.line, separator)) if top else len(header)  # also untitled columns
    skipped = [number for number, line in enumerate(lines[:top], 1) if line.strip()][:-1]
    rows: Rows = {}
    for line, row in _parse(lines, layout, where, say).items():
        if not any(map(str.strip, row)):
            continue
        is_comment = len(row) < needed and row[0].startswith("#")
        if is_comment or (top and _is_header(row, plain)):
            skipped.append(line)
        elif len(row) < needed or (len(row) > width and any(map(str.strip, row[len(header) :]))):
            raise ConfigError(
                f"{where} has {'fewer' if len(row) < needed else 'more'} fields than"
                f" {'its header' if top else 'most rows'} at line {line}: {len(row)}, not {width}",
                f"complete or remove that line, and {QUOTING}",
            )
        else:
            rows[line] = row
    header, rows = _of_one_length(header, rows, where, say)
    if skipped:
        listed = ", ".join(map(str, skipped[:5])) + (", ..." if len(skipped) > 5 else "")
        say(f"{where}: left out as a title, a comment or a repeated header: line {listed}")
    _refuse_joined(rows, lines, separator, where)
    return header, rows, separator


def lines_of(text: str, where: str) -> list[str]:
    """Return the lines of a table. Raises ConfigError for one that is too long."""
    start = 0
    while (end := start + MAX_LINE_LETTERS + 1) <= len(text):  # before anything is copied
        if not (start := text.rfind("\n", start, end) + 1):
            line = text.count("\n", 0, end) + 1
            what = f"{where} passes the limit of {MAX_LINE_LETTERS:,} letters in line {line}"
            raise ConfigError(what, SMALLER)
    csv.field_size_limit(max(csv.field_size_limit(), len(text)))
    return text.split("\n")


def some_of(names: Sequence[str]) -> str:
    """List the first names of columns in a message."""
    listed = ", ".join(names[:300])
    return listed if len(listed) <= 300 else f"{listed[:300]}..."


def _of_one_length(header: list[str], rows: Rows, where: str, say: Say) -> tuple[list[str], Rows]:
    """Fill short rows, and give the header the untitled columns at its end that a row uses."""
    if short := [line for line, row in rows.items() if len(row) < len(header)]:
        say(f"warning: {len(short)} rows of {where} end early, the first in line {short[0]}")
    longer = (row for row in rows.values() if len(row) > len(header))
    size = max([len(header), *(len(without_blanks(row)) for row in longer)])
    header = (header + [""] * size)[:size]
    filled = {line: (row + [""] * size)[:size] for line, row in rows.items()}
    # An untitled first column is the index of pandas.
    untitled = [at for at, title in enumerate(header) if at and not title]
    long = [line for line, row in filled.items() if any(row[at].strip() for at in untitled)]
    if long:
        say(
            f"warning: {len(long)} rows of {where} go on in columns without a title, the first in"
            f" line {long[0]}; if a separator has cut a text there, put that text in quotes"
        )
    return header, filled


def trimmed(line: str, separator: str) -> str:
    return line.replace("\t", " ").strip() if separator == " " else line.strip(" ")


def fields_of(line: str, separator: str) -> list[str]:
    split = csv.reader([trimmed(line, separator)], delimiter=separator, skipinitialspace=True)
    return [field.strip() for field in next(split, [])]


def find_separator(lines: Sequence[str], *, by_spaces: bool = False) -> str:
    """Return the separator of the first lines of a table, a trace or a curve.

    It cuts the most lines into as many fields. Like rows with two numbers count twice, and then
    fewer other fields are better: `0,5 4,04` is cut at its space.
    """

    least = max(len(lines) // 2, min(len(lines), 2))  # fewer lines may be titles

    def fit(separator: str) -> tuple[int, int]:
        rows = [fields_of(line, separator) for line in lines]
        sizes = Counter(len(row) for row in rows if len(row) > 1)
        numeric = [numbers_in(row) for row in rows if not UNCUT.search("".join(row))]
        like = Counter(places for places in numeric if len(places) > 1)
        alike = max(like.values(), default=0)
        others = sum(len(without_blanks(row)) for row in rows) - sum(map(len, numeric))
        usual = max((count for count in sizes.values() if count >= least), default=0)
        return max(alike, usual) + alike, 0 if usual and not alike else -others

    return max(BY_RARITY if by_spaces else BY_RARITY.replace(" ", ""), key=fit)


def numbers_in(row: Sequence[str]) -> frozenset[int]:
    """Return the places of a row's numbers."""
    return frozenset(at for at, cell in enumerate(row) if is_number(cell))


def without_blanks(fields: list[str]) -> list[str]:
    """Return the fields up to the last one that has a value."""
    used = (at for at in range(len(fields), 0, -1) if fields[at - 1].strip())
    return fields[: next(used, 0)]


def _is_header(row: list[str], plain: list[str]) -> bool:
    pairs = zip(row, plain, strict=False)
    return len(row) >= len(plain) and all(
        len(field) < 200 and plain_name(field).strip('"') == name for field, name in pairs
    )


def _find_header(lines: list[str], names: set[str]) -> TableLayout:
    """The header is the first line with the most wanted names."""
    found, usual = [], None if names else _numbered(lines)
    above = _count_titles(lines, usual) if usual else 0
    for number, line in enumerate(lines[above:TITLE_LINES], above + 1):
        for separator in SEPARATORS:
            fields = without_blanks(fields_of(line, separator))
            hits = len(names.intersection(map(plain_name, fields))) if names else 0
            are_numbers = all(map(NUMBER.fullmatch, fields))  # `0,3; 1,5` is split at the `;`
            fit = are_numbers, usual is not None and separator == usual.separator, len(fields)
            rank = hits, bool(hits) or min(len(fields), 2), -number, fit
            found.append((rank, TableLayout(number, separator, fields, line)))
    return max(found, key=lambda each: each[0])[1]


def _count_titles(lines: list[str], usual: TableLayout) -> int:
    """Count the lines above a header, which may have a separator: `Patients, spring term`.

    A row of words is the header if two of three things hold: the lines above it have fewer fields,
    an empty line sets it off from them, and the next row has a number.
    """
    split = [fields_of(line, usual.separator) for line in lines[:TITLE_LINES]]
    filled, widest = [at for at, row in enumerate(split) if any(row)], 0
    for at, below in pairwise(filled):
        row = split[at]
        if lines[at].count('"') % 2 or widest > len(usual.header):
            break
        if widest and len(row) >= len(usual.header):
            is_set_off = not any(split[at - 1]) and below == at + 1
            signs = (widest < len(row)) + is_set_off + any(map(is_number, split[below]))
            return at if signs > 1 and all(map(is_word, filter(None, row))) else 0
        widest = max(widest, len(row) if len(without_blanks(row)) > 1 else 1)
    return 0


def _numbered(lines: list[str]) -> TableLayout:
    """Return the layout without a header. If most lines aren't cut alike, there is one column."""
    some = [line for line in lines[:TITLE_LINES] if line.strip()]
    separator = find_separator(some)
    sizes = [len(fields_of(line, separator)) for line in some]
    size = mode(sizes or [1])
    if size < 2 or sizes.count(size) < len(some) // 2:
        return TableLayout(0, "\t", ["1"] if some else [], "")
    return TableLayout(0, separator, [*map(str, range(1, size + 1))], some[sizes.index(size)])


def _by_numbers(
    titled: TableLayout, lines: list[str], names: set[str], where: str, say: Say
) -> TableLayout:
    """Decide whether wanted numbers are titles, such as years, or places."""
    numbered = _numbered(lines)
    are_titles, are_places = (names <= {*each.header} for each in (titled, numbered))
    if are_titles and not (are_places and any(map(str.strip, lines[: titled.top - 1]))):
        if are_places:
            say(f"{where}: line {titled.top} is its header, so the numbers are titles, not places")
        return titled
    if are_places:
        first = next(filter(str.strip, lines))
        say(f"{where}: without a header, as its columns are numbers; row 1 is {shown(first)}")
    return numbered


def _parse(lines: list[str], layout: TableLayout, where: str, say: Say) -> Rows:
    top, separator, _, header = layout
    body = lines[top:]
    # Many TSV files have no quoting at all. Then each line has all fields.
    is_plain = separator == "\t" and all(
        line.count("\t") == header.count("\t") for line in body if line.strip()
    )
    reader = csv.reader(
        (line + "\n" for line in body),
        delimiter=separator,
        skipinitialspace=f"{separator} " in header,
        strict=True,
    )
    rows, first = Rows(), top + 1
    try:
        for row in reader:
            if is_plain and top + reader.line_num > first:
                break
            rows[first], first = row, top + reader.line_num + 1
        else:
            return rows
    except csv.Error:
        if not is_plain:
            # Spaces after a closing quote are an error to the strict reader.
            bare = [line.rstrip(" ") if line.rstrip(" ").endswith('"') else line for line in lines]
            if bare != lines:
                return _parse(bare, layout, where, say)
            raise ConfigError(
                f"{where} can't be read: a quote in line {first} isn't closed at the end of its"
                " field",
                f"check its quotes; {QUOTING}",
            ) from None
    say(f"{where}: quotes are read as text, since those of line {first} enclose no field")
    return {number: line.split("\t") for number, line in enumerate(body, top + 1)}


def _refuse_joined(rows: Rows, lines: list[str], separator: str, where: str) -> None:
    """Refuse a text of several lines, each of which looks like a row."""
    known = [set(column) - {""} for column in zip(*rows.values(), strict=True)]

    def is_like(row: list[str], line: str) -> bool:
        fields = line.rstrip(separator).split(separator)
        if len(fields) != len(row) or len(row) < 2:
            return False
        beside = (field for field, own in zip(fields, row, strict=True) if "\n" not in own)
        is_terse = f"{separator} " not in line and all(map(WORD.fullmatch, beside))
        return is_terse or any(map(set.__contains__, known, fields, strict=False))

    for first, row in rows.items():
        last = first + sum(field.count("\n") for field in row)
        if last > first and all(is_like(row, line) for line in lines[first - 1 : last] if line):
            raise ConfigError(
                f"{where}: the quote in line {first} makes one text of the rows up to line {last}",
                f"{QUOTING}; if they are one text, save the table as JSON lines or Parquet",
            )
