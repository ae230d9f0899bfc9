"""The polars columns of each kind of record, derived from the dataclasses in `records`.

- `at` (a Progress) becomes the columns round, bin, iteration, model_version, cycle. If the record
  has a field with one of these names, its column is called `own_<name>`.
- A dict becomes JSON text, since its keys vary; use `column.str.json_path_match("$.compute")`. A
  tuple becomes a list.
- The envelope of a line is in `_node`, `_incarnation`, `_seq`, `_clock`, `_t_ns`, `_stamp_ns`.
- Missing values are null, never 0.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, fields, is_dataclass
from functools import cache
from types import NoneType, UnionType
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

import orjson
import polars as pl

from flame.core.progress import Progress
from flame.migrations.telemetry import FORMER, modern_frame
from flame.telemetry.records import RECORDS, Level

ENVELOPE: dict[str, pl.DataType] = {
    "node": pl.String(),
    "incarnation": pl.String(),
    "seq": pl.Int64(),
    "clock": pl.String(),
    "t_ns": pl.Int64(),
    "stamp_ns": pl.Int64(),
}
"""Keys of a line that become columns with a leading `_`. `v` and `run` are the same in all
lines.
"""

ORDINALS = tuple(field.name for field in fields(Progress))
_SCALARS: dict[Any, pl.DataType] = {
    int: pl.Int64(),
    float: pl.Float64(),
    str: pl.String(),
    bool: pl.Boolean(),
}

KINDS: dict[str, type] = {record.__dataclass_fields__["kind"].default: record for record in RECORDS}  # type: ignore[attr-defined]
"""The dataclass for each kind of record."""


_AT = pl.Struct({name: pl.Int64() for name in (*ORDINALS, FORMER["bin"])})


@dataclass(frozen=True, slots=True)
class RecordColumn:
    """One column.

    path: where a line has its value, such as `record`, `at`, `cycle`.
    former: the field's name in earlier versions.
    is_json: whether it has a dict as JSON text.
    """

    name: str
    dtype: pl.DataType
    path: tuple[str, ...]
    former: str | None = None
    is_json: bool = False

    @property
    def former_name(self) -> str | None:
        """The column's name in Parquet files of earlier versions."""
        return self.former and self.name.replace(self.path[-1], self.former)

    @property
    def of_line(self) -> pl.Expr:
        """Expression for the value, given a frame of nested lines."""
        outer = pl.col(self.path[0])
        for part in self.path[1:-1]:
            outer = outer.struct.field(part)
        value = outer.struct.field(self.path[-1]) if len(self.path) > 1 else outer
        return (
            pl.coalesce(value, outer.struct.field(self.former)) if self.former else value
        ).alias(self.name)


def level(kind: str) -> Level:
    """Return the lowest telemetry level that includes this kind."""
    return KINDS[kind].level  # type: ignore[attr-defined, no-any-return]


@cache
def columns(kind: str) -> tuple[RecordColumn, ...]:
    """Return the columns of a kind: progress, its own fields, envelope.

    Raises KeyError for an unknown kind.
    """
    return (
        *_own(KINDS[kind]),
        *(RecordColumn(f"_{name}", dtype, (name,)) for name, dtype in ENVELOPE.items()),
    )


def schema(kind: str) -> dict[str, pl.DataType]:
    """Return the names and types of the columns of a kind."""
    return {column.name: column.dtype for column in columns(kind)}


def complete(kind: str, stored: pl.LazyFrame) -> pl.LazyFrame:
    """Give a frame of an earlier version today's columns. Those that it lacks are null."""
    wanted = schema(kind)
    if stored.collect_schema() == wanted:
        return stored
    former = {each.former_name: each.name for each in columns(kind) if each.former_name}
    stored = modern_frame(stored).rename(former, strict=False)
    missing = dict.fromkeys(wanted.keys() - stored.collect_schema().keys())
    return stored.with_columns(**missing).select(pl.col(n).cast(to) for n, to in wanted.items())


def json_texts(values: Iterable[Any]) -> list[str | None]:
    """Return the values of a column that has dicts."""
    return [None if value is None else orjson.dumps(value).decode() for value in values]


@cache
def nested(kind: str) -> dict[str, pl.DataType]:
    """Return the type of a line of this kind."""
    hints = get_type_hints(KINDS[kind])
    record = {
        field.name: _AT if field.name == "at" else _dtype(hints[field.name])
        for field in fields(KINDS[kind])
    }
    record |= {former: record[name] for name, former in FORMER.items() if name in record}
    return {"v": pl.Int64(), **ENVELOPE, "record": pl.Struct(record)}


def _own(record: type) -> Iterator[RecordColumn]:
    hints = get_type_hints(record)
    ordinals = ORDINALS if "at" in hints else ()
    for name in ordinals:
        yield RecordColumn(name, pl.Int64(), ("record", "at", name), FORMER.get(name))
    for field in fields(record):
        if field.name not in ("at", "kind"):
            name = f"own_{field.name}" if field.name in ordinals else field.name
            hint, path = hints[field.name], ("record", field.name)
            is_json = get_origin(_arms(hint)[0]) is dict
            yield RecordColumn(name, _dtype(hint), path, FORMER.get(field.name), is_json)


def _arms(annotation: Any) -> list[Any]:
    """Return the members of a union without None; for other annotations the annotation itself."""
    if get_origin(annotation) in (Union, UnionType):
        return [arm for arm in get_args(annotation) if arm is not NoneType]
    return [annotation]


def _dtype(annotation: Any) -> pl.DataType:
    """Return the column type of an annotation. Raises TypeError if there is none."""
    (kind,) = _arms(annotation)
    origin, arguments = get_origin(kind), get_args(kind)
    if kind in _SCALARS:
        return _SCALARS[kind]
    if origin in (Literal, dict):
        return pl.String()
    if origin in (list, tuple):
        return pl.List(_dtype(arguments[0]))
    if is_dataclass(kind):
        hints = get_type_hints(kind)
        return pl.Struct({field.name: _dtype(hints[field.name]) for field in fields(kind)})
    raise TypeError(f"no column type for {annotation}")
