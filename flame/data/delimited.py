"""Splits CSV and TSV text into rows, and knows the line of each.

Python's `csv` does the splitting: polars can't say in which line a row begins, and accepts quotes
that join rows.
"""

import csv
import re
from collections.abc import Collection

from flame.data.files import Say, plain_name
from flame.errors import ConfigError

SEPARATORS = ",;\t|"
WORD = re.compile(r"[\w.+-]+")
NUMBER = re.compile(r"[0-9.,eE+-]+")
TITLE_LINES = 100
"""Lines in which the header is looked for."""
QUOTING = 'write a text that has a separator, a line end or a quote in quotes: "so, ""like"" this"'

Rows = dict[int, list[str]]
"""Fields, by the number of the line in which the row begins."""


def split_rows(text: str, wanted: Collection[str], where: str, say: Say) -> tuple[list[str], Rows]:
    """Return the header, and rows of its length; no rows if it lacks a wanted column.

    Raises ConfigError with the line of a row that doesn't fit.
    """
    csv.field_size_limit(max(csv.field_size_limit(), len(text)))
    lines, names = text.split("\n"), set(map(plain_name, wanted))
    top, separator, header = _find_header(lines, names)
    plain = list(map(plain_name, header))
    if not header or not names <= set(plain):
        return header, {}
    needed = max((plain.index(name) + 1 for name in names), default=1)
    skipped = [number for number, line in enumerate(lines[: top - 1], 1) if line.strip()]
    rows: Rows = {}
    short = []
    for line, row in _parse(lines, top, separator, where, say).items():
        if not any(map(str.strip, row)):
            continue
        is_comment = len(row) < needed and row[0].startswith("#")
        if is_comment or _is_header(row, plain):
            skipped.append(line)
        elif len(row) < needed or any(map(str.strip, row[len(header) :])):
            raise ConfigError(
                f"{where} has {'fewer' if len(row) < needed else 'more'} fields than its header at"
                f" line {line}: {len(row)}, not {len(header)}",
                f"complete or remove that line, and {QUOTING}",
            )
        else:
            short += [line] * (len(row) < len(header))
            rows[line] = (row + [""] * len(header))[: len(header)]
    if short:
        say(f"warning: {len(short)} rows of {where} end early, the first in line {short[0]}")
    if skipped:
        listed = ", ".join(map(str, skipped[:5])) + ", ..." * (len(skipped) > 5)
        say(f"{where}: left out as a title, a comment or a repeated header: line {listed}")
    _refuse_joined(rows, lines, separator, where)
    return header, rows


def _is_header(row: list[str], plain: list[str]) -> bool:
    pairs = zip(row, plain, strict=False)
    return len(row) >= len(plain) and all(
        len(field) < 200 and plain_name(field).strip('"') == name for field, name in pairs
    )


def _find_header(lines: list[str], names: set[str]) -> tuple[int, str, list[str]]:
    """The first line with the most wanted names: its number, separator and fields."""
    found = []
    for number, line in enumerate(lines[:TITLE_LINES], 1):
        for separator in SEPARATORS:
            split = csv.reader([line], delimiter=separator, skipinitialspace=True)
            fields = [field.strip() for field in next(split, [])]
            while fields and not fields[-1]:
                fields.pop()
            hits = len(names.intersection(map(plain_name, fields)))
            are_numbers = all(map(NUMBER.fullmatch, fields))  # `0,3; 1,5` is split at the `;`
            rank = hits, bool(hits) or min(len(fields), 2), -number, are_numbers, len(fields)
            found.append((rank, (number, separator, fields)))
    return max(found, key=lambda each: each[0])[1]


def _parse(lines: list[str], top: int, separator: str, where: str, say: Say) -> Rows:
    header, body = lines[top - 1], lines[top:]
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
                return _parse(bare, top, separator, where, say)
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
        return is_terse or any(map(set.__contains__, known, fields))

    for first, row in rows.items():
        last = first + sum(field.count("\n") for field in row)
        if last > first and all(is_like(row, line) for line in lines[first - 1 : last] if line):
            raise ConfigError(
                f"{where}: the quote in line {first} makes one text of the rows up to line {last}",
                f"{QUOTING}; if they are one text, save the table as JSON lines or Parquet",
            )
