"""Exports the records of a run as Parquet or CSV, one file per kind."""

from collections.abc import Mapping
from pathlib import Path
from typing import Literal

import polars as pl

from flame.store.rundir import RunDir
from flame.telemetry.columns import json_texts


def write_tables(
    run: RunDir, more: Mapping[str, pl.DataFrame], out: Path, form: Literal["parquet", "csv"]
) -> list[Path]:
    """Write a file for each kind of record, and for each table in `more`. Returns the files.

    In CSV files, nested values are JSON.
    """
    frames = {kind: run.telemetry.frame(kind) for kind in run.telemetry.kinds()} | dict(more)
    out.mkdir(parents=True, exist_ok=True)
    written = []
    for name, frame in frames.items():
        file = out / f"{name}.{form}"
        if form == "parquet":
            frame.write_parquet(file)
        else:
            without_formulas(flat(frame)).write_csv(file)
        written.append(file)
    return written


def flat(frame: pl.DataFrame) -> pl.DataFrame:
    """Convert lists and structures to JSON text."""
    nested = [name for name, dtype in frame.schema.items() if dtype.is_nested()]
    return frame.with_columns(
        pl.Series(name, json_texts(frame[name].to_list()), pl.String) for name in nested
    )


def without_formulas(frame: pl.DataFrame) -> pl.DataFrame:
    """Put `'` before names and texts that a spreadsheet would run as formulas."""
    texts = (pl.String, pl.Categorical, pl.Enum)
    columns = [_as_text(each.cast(pl.String)) if each.dtype in texts else each for each in frame]
    names = _as_text(pl.Series(frame.columns, dtype=pl.String))
    return pl.DataFrame([each.alias(name) for name, each in zip(names, columns, strict=True)])


def _as_text(values: pl.Series) -> pl.Series:
    is_number = values.cast(pl.Float64, strict=False).is_not_null()
    return values.zip_with(is_number, values.str.replace(r"^(\s*[=+@-][\s\S])", "'$1"))
