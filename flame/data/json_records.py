"""The rows of JSON files, and their columns as polars has them.

A column of polars has one type, and its objects all have the same keys. polars would get there by
turning 12 into "12" because of another row, and by giving each object the keys of all others. So a
column whose values don't fit one type holds them as Python objects.
"""

import re
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from io import BytesIO
from typing import Any

import orjson
import polars as pl

from flame.data.text_files import plain_name
from flame.errors import ConfigError, shown

Record = dict[str, Any]
FEW_KEYS, PADDING = 32, 8
"""Objects share their keys if these are few, or if that takes at most so many times the room."""
TWEET_DATE = re.compile(r"\w{3} \w{3} +\d\d? \d\d:\d\d:\d\d \S+ \d{4}")


def records_of(
    values: list[tuple[int, Any]], wanted: Sequence[str], where: str, is_whole: bool = False
) -> tuple[list[Record], list[str]]:
    """Return the rows of a file's JSON values, and the place of each. Raises ConfigError.

    wanted: names that a row gets for its keys, if it spells them otherwise.
    is_whole: a lone object may be a whole table. In JSON lines it is one row.
    """
    placed = [(f"line {line}", value) for line, value in values]
    whole = values[0][1] if len(values) == 1 else None
    if is_whole and isinstance(whole, dict):
        whole = _rows_of_columns(whole) or whole
    if isinstance(whole, dict) and {"users", "user_data"} <= whole.keys():
        placed = _leaf_rows(whole, where)
    elif isinstance(whole, list):
        placed = [(f"row {number}", value) for number, value in enumerate(whole, 1)]
    names, plain = {plain_name(name): name for name in wanted}, lru_cache(plain_name)
    records = []
    for place, value in placed:
        if not isinstance(value, dict):
            what = f"{where} has {shown(value)} in {place}, not an object"
            raise ConfigError(what, 'write each row as `{"column": value, ...}`')
        respelled = {names[plain(key)]: cell for key, cell in value.items() if plain(key) in names}
        record = respelled | value
        for name in wanted:
            if name not in record and (inner := nested_value(value, name)) is not None:
                record[name] = inner
        try:
            orjson.dumps([record.get(name) for name in wanted] or record)
        except orjson.JSONEncodeError as error:  # such as half an emoji
            raise ConfigError(f"{where} can't be read in {place}: {error}", "correct it") from None
        records.append(record)
    return records, [place for place, _ in placed]


def _rows_of_columns(whole: Record) -> list[Record]:
    """pandas saves `{"text": {"0": ...}}`, and others `{"text": [...]}`."""
    columns = [dict(enumerate(each)) if type(each) is list else each for each in whole.values()]
    if len(columns) < 2 or not all(isinstance(each, dict) for each in columns):
        return []
    index = columns[0].keys()
    if any(each.keys() != index for each in columns) or not all(str(k).isdecimal() for k in index):
        return []
    return [{name: each[key] for name, each in zip(whole, columns, strict=True)} for key in index]


def nested_value(value: Any, name: str) -> Any:
    """Return what a name such as `answers.text` reaches; None if nothing is there.

    In a list, a number takes one item, counted from 0, and a key takes its value in each item.
    """
    for step in name.split("."):
        if isinstance(value, list) and step.isdecimal():
            value = value[int(step)] if int(step) < len(value) else None
        elif isinstance(value, list):
            items = (nested_value(each, step) for each in value)
            value = [each for each in items if each is not None] or None
        elif isinstance(value, dict):
            alike = (cell for key, cell in value.items() if plain_name(key) == plain_name(step))
            value = value[step] if step in value else next(alike, None)
        else:
            return None
    return value


def column_of(name: str, values: Sequence[Any], converts: bool = False) -> pl.Series:
    """Return JSON values as a column. converts: let polars give them one type in any case."""
    if set(map(type, values)) == {str}:
        with suppress(UnicodeError):
            return pl.Series(name, values, dtype=pl.String)
    if converts or _have_one_type(values):
        with suppress(pl.exceptions.PolarsError, orjson.JSONEncodeError):
            lines = BytesIO()
            lines.writelines(orjson.dumps({name: value}) + b"\n" for value in values)
            return pl.read_ndjson(lines.getvalue(), infer_schema_length=None)[name]
    return pl.Series(name, values, dtype=pl.Object)


def leaf_input(x: Any, user: object) -> Any:
    """Return the input of a sample of LEAF. Sent140 has id, date, query, user and text."""
    if not isinstance(x, list) or len(x) < 5:
        return x
    # With `-s iid`, LEAF numbers its users anew, so they aren't the authors.
    is_tweet = x[3] == str(user) or (isinstance(x[1], str) and TWEET_DATE.fullmatch(x[1]))
    return x[4] if is_tweet else x


def _have_one_type(values: Sequence[Any]) -> bool:
    """Whether each place in the values holds one kind of thing. All numbers are one kind."""
    places, cells = 0, 0
    pending = [values]
    while pending:
        present = [value for value in pending.pop() if value is not None]
        kinds = set(map(type, present))
        if len(kinds) > 1 and kinds != {int, float}:
            return False
        places, cells = places + 1, cells + len(present)
        if list in kinds:
            pending.append([item for value in present for item in value])
        elif dict in kinds:
            by_key = defaultdict(list)
            for value in present:
                for key, item in value.items():
                    by_key[key].append(item)
            pending += by_key.values()
    return places <= FEW_KEYS or places * len(values) <= PADDING * cells


def _leaf_rows(held: dict[str, Any], where: str) -> list[tuple[str, Any]]:
    """LEAF keeps lists `x` and `y` for each user (Caldas et al., 2018)."""
    rows, user = [], None
    try:
        for user in held["users"]:
            own = held["user_data"][str(user)]
            for number, (x, y) in enumerate(zip(own["x"], own["y"], strict=True), 1):
                row = {"user": user, "x": leaf_input(x, user), "y": y}
                rows.append((f"sample {number} of user `{user}`", row))
    except KeyError, TypeError, ValueError:
        what = f"{where} has no lists `x` and `y` of one length for user `{user}`"
        raise ConfigError(what, "run LEAF's preprocessing again") from None
    return rows
