"""Exports the records of a run as Parquet or CSV, one file per kind."""

from collections.abc import Mapping
from pathlib import Path
from typing import Literal

import polars as pl

from flame.telemetry.columns import json_texts
from flame.telemetry.rundir import RunDir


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
            flat(frame).write_csv(file)
        written.append(file)
    return written


def flat(frame: pl.DataFrame) -> pl.DataFrame:
    """Convert lists and structures to JSON text."""
    nested = [name for name, dtype in frame.schema.items() if dtype.is_nested()]
    return frame.with_columns(
        pl.Series(name, json_texts(frame[name].to_list()), pl.String) for name in nested
    )
