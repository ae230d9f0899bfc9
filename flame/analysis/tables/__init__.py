"""Tables of runs. This file formats any frame as Markdown or CSV."""

from pathlib import Path

import polars as pl

from flame.analysis.record_export import without_formulas
from flame.folders import why_not_writable
from flame.system.quoting import markdown_cell

ABSENT = "-"


def markdown(table: pl.DataFrame) -> str:
    """Format a table as Markdown. Missing values are `-`."""
    with pl.Config(
        tbl_formatting="MARKDOWN",
        tbl_hide_column_data_types=True,
        tbl_hide_dataframe_shape=True,
        tbl_rows=-1,
        tbl_cols=-1,
        tbl_width_chars=-1,
        fmt_str_lengths=200,
        float_precision=None,
        tbl_cell_numeric_alignment="RIGHT",
    ):
        return str(pl.DataFrame([_text(each).alias(markdown_cell(each.name)) for each in table]))


def _text(column: pl.Series) -> pl.Series:
    """Format numbers with four significant digits."""
    if column.dtype == pl.String:
        column = column.map_elements(markdown_cell, pl.String)
    if not column.dtype.is_float():
        return column.cast(pl.String).fill_null(ABSENT) if column.null_count() else column
    texts = [ABSENT if x is None else format(x, ".0f" if abs(x) >= 1000 else ".4g") for x in column]
    return pl.Series(column.name, texts, pl.String)


def into(folder: Path) -> Path:
    """Return the folder, created if necessary.

    Raises ConfigError if it can't be created or written to.
    """
    check_into(folder)
    folder.mkdir(parents=True, exist_ok=True)
    return folder


def check_into(folder: Path) -> None:
    """Raise ConfigError if the folder couldn't be created or written to."""
    if fault := why_not_writable(folder, "--out"):
        raise fault


def write_csv(table: pl.DataFrame, file: Path) -> Path:
    """Write a table as CSV. Missing values are empty."""
    into(file.parent)
    without_formulas(table).write_csv(file)
    return file
