"""Decides which of a folder's tables in another format are further rows.

`east.csv` beside `south.jsonl` has another client's rows. But such a file may also be a copy, a
sample, the source of the shards, or a list of classes. Each table that is left out is named.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from itertools import chain
from math import isnan
from pathlib import Path
from typing import Any

from flame.data.skipped_files import log
from flame.data.text_files import Say, plain_name
from flame.data.train_test_files import ending_of, grouped, own_tables, split_named, tables_by_kind
from flame.errors import ConfigError

PASSED_OVER = "`{}` is passed over, since {}"
WORKBOOKS = (".xlsx", ".xls", ".ods")
Columns = dict[str, list[Any]]
"""The cells of a table, by the plain names of its columns."""
ReadColumns = Callable[[Path], Columns]
"""Raises ConfigError for a file that lacks a wanted column."""


def with_other_formats(
    files: Sequence[Path], read: ReadColumns, wanted: Sequence[str], say: Say
) -> list[Path]:
    """Return the files of a split with their siblings of other formats that add rows.

    say: takes a line on a table that can't be read, and so may have such rows.
    """
    added = [
        file
        for folder in dict.fromkeys(file.parent for file in files)
        for file in _further(folder, files, read, {*map(plain_name, wanted)}, say)
    ]
    return sorted([*files, *added], key=Path.as_posix) if added else [*files]


def _further(
    folder: Path, files: Sequence[Path], read: ReadColumns, wanted: set[str], say: Say
) -> Iterator[Path]:
    own = own_tables(folder)
    tables = dict(_candidates(folder, own, files, read, say))
    known, added = [*_readable(own, read)] if tables else [], list[Columns]()
    # The larger goes first, so that no sample takes the place of its source.
    for file, table in sorted(tables.items(), key=lambda each: -sum(map(len, each[1].values()))):
        if why := _why_not(table, known, wanted) or (added and _why_not(table, added, wanted)):
            log(PASSED_OVER.format(file, why))
        else:
            added.append(table)
            yield file


def _candidates(
    folder: Path, own: Sequence[Path], files: Sequence[Path], read: ReadColumns, say: Say
) -> Iterator[tuple[Path, Columns]]:
    """Yield the tables whose names and columns fit."""
    stems, splits = {*map(_stem, own)}, {*map(split_named, files)}
    for file in sorted(folder.glob("[!.~]*")):  # `~$a.xlsx` is the lock of an open workbook
        if ending_of(file) in WORKBOOKS and _stem(file) not in stems:
            log(PASSED_OVER.format(file, "it is a workbook; save it as `CSV UTF-8` to use it"))
    for file in sorted({*chain(*tables_by_kind(folder))}.difference(own, files)):
        of_its_split = next(each for each in grouped([*own, file]).values() if file in each)
        if of_its_split != [file] and {*files}.isdisjoint(of_its_split):
            continue  # it is judged when that split is read
        if _stem(file) in stems:
            log(PASSED_OVER.format(file, "a table of another format has its name"))
        elif split_named(file) not in splits:
            log(PASSED_OVER.format(file, "it has another format, and isn't named for this split"))
        else:
            try:
                yield file, read(file)
            except ConfigError as error:
                is_no_data = "has no column" in error.what or ending_of(file) == ".json"
                (log if is_no_data else say)(PASSED_OVER.format(file, error.what))


def _stem(file: Path) -> str:
    return file.name.lower().rpartition(ending_of(file))[0]


def _readable(files: Sequence[Path], read: ReadColumns) -> Iterator[Columns]:
    for file in files:
        with suppress(ConfigError):  # whoever reads it for use reports that
            yield read(file)


def _why_not(table: Columns, known: Sequence[Columns], wanted: set[str]) -> str:
    usual = set.intersection(*map(set, known)) if known else set[str]()
    if not wanted and not usual <= table.keys():
        return "it lacks columns of the other tables"
    shared = usual & table.keys()
    # Different files may have equal labels, so one column says little.
    names = shared & wanted if len(shared & wanted) > 1 else shared
    own = {name: [*map(_comparable, table[name])] for name in names}
    theirs = {name: [_comparable(cell) for each in known for cell in each[name]] for name in names}
    # A copy may have numbers for the names of its classes, or for its dates.
    names = {name for name in names if _kinds(own[name]) & _kinds(theirs[name])}
    rows, others = ([*zip(*map(each.get, names), strict=True)] for each in (own, theirs))
    fewer, more = sorted([rows, others], key=len)
    repeated = (Counter(fewer) & Counter(more)).total()
    if _is_varied(more):
        is_copy = 2 * repeated > len(fewer)
    else:  # rows of a few categories recur at any client
        is_copy = repeated == len(more) or fewer == more[: len(fewer)]
    return f"{repeated} of its rows are in the other tables" if repeated and is_copy else ""


def _is_varied(rows: Sequence[Any]) -> bool:
    return 2 * len({*rows}) > len(rows)


def _kinds(cells: Sequence[Any]) -> set[type]:
    return {type(cell) for cell in cells if cell != ""}


def _comparable(cell: Any) -> float | datetime | str:
    """Formats write a value in their own ways, such as `1.0` and `1`, or `True` and `true`."""
    text = "" if cell is None else str(cell).strip()
    with suppress(ValueError):
        if isnan(number := float(text)):
            return ""
        return number if number.is_integer() else float(f"{number:.5g}")
    with suppress(ValueError):
        return datetime.fromisoformat(text)
    return text.lower()
