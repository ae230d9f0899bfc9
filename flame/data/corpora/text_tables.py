"""Tables of labelled texts as a corpus: CSV, JSON lines and Parquet files, and splits of the hub.

The rows are checked here, before anything is written: a text is a
string, and a label is the name or the number of a class. `1.0` and `1` are the same label, because
a column of whole numbers becomes one of decimals as soon as one is missing.

Where a table comes with test rows, these are the test split, in their order. Otherwise a derived
tenth of the rows is the test split. Labels become ids in the sorted order of their names, numbers
in that of their values.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl

from flame.data.corpora.corpus import Corpus, nine_to_one
from flame.data.hub_tables import as_tables
from flame.data.name_order import MISSING
from flame.data.table_arrays import owners_of
from flame.data.tables import (
    Table,
    Wanted,
    read_as_written,
    read_files,
    scored_on_validation,
    train_and_test_files,
)
from flame.data.text_files import Say, silent
from flame.errors import ConfigError
from flame.system.warning import Doubt, ScoreCaveat

Samples = list[tuple[str, str]]
"""(label, text) of each row."""
TextColumns = str | Sequence[str]
"""The name of the column of texts, or those of several."""
AGNEWS = {"1": "World", "2": "Sports", "3": "Business", "4": "SciTech"}
"""Its labels as published (Zhang et al., NeurIPS'15)."""
HIDDEN = "-1"
"""The label that published test sets have where the true one is kept secret."""
MANY = 20
"""Labels that may differ from row to row before the column is taken for a wrong one."""
DECIMAL = r"^[+-]?\d*[.,]\d+$"
NUMBER = r"^[+-]?\d*[.,]?\d+$"


def corpus(train: Samples, test: Samples | None = None) -> Corpus:
    """A corpus of these rows: train first, then test; without test rows a tenth is set apart.

    Raises ConfigError where nothing can be learned or tested with these labels.
    """
    rows = [*train, *(test or [])]
    known = {label for label, _ in train}
    if test is not None:
        _check_test(known, {label for label, _ in test})
    if len(known) < 2:
        raise ConfigError(
            f"all {len(train)} training rows have the label `{''.join(known)}`",
            "a classifier needs rows of two classes at least",
        )
    vocab = tuple(sorted({label for label, _ in rows}, key=_order))
    ids = {label: number for number, label in enumerate(vocab)}
    index = np.arange(len(rows))
    splits = nine_to_one(len(rows)) if test is None else (index[: len(train)], index[len(train) :])
    return Corpus(
        [text for _, text in rows],
        np.array([ids[label] for label, _ in rows], np.int64),
        vocab,
        index,
        *splits,
    )


def agnews(folder: Path, say: Say = silent) -> Corpus:
    """AG News from `folder`: train.csv and test.csv with `label,content`, labels 1 to 4.

    The test split is that of test.csv.
    """
    splits = []
    for name in ("train.csv", "test.csv"):
        rows = read_rows(folder / name, "content", "label", say)
        odd = sorted({label for label, _ in rows}.difference(AGNEWS))
        if odd:
            raise ConfigError(
                f"`{folder / name}` has the label `{odd[0]}`",
                "AG News has the labels 1 to 4; use `--file` for another set",
            )
        splits.append([(AGNEWS[label], text) for label, text in rows])
    return corpus(*splits)


def from_files(
    path: Path,
    text: TextColumns,
    label: str,
    test: Path | None = None,
    say: Say = silent,
    client: str | None = None,
    encoding: str | None = None,
) -> Corpus:
    """A corpus of one table, of a train and a test table, or of a folder with such splits.

    text, label, client: names of columns. Test rows need no client.
    """
    said: list[str | Doubt] = []
    train_files, test_files = train_and_test_files(
        path, test, said.append, _wanted(text, label), label, encoding
    )
    caveats = [str(line) for line in said if isinstance(line, ScoreCaveat)]
    for line in said:
        say(f"warning: {line}" if isinstance(line, ScoreCaveat) else line)
    tables = [read_files(train_files, path, _wanted(text, label, client), say, encoding)]
    if test_files:
        tables.append(read_files(test_files, test or path, _wanted(text, label), say, encoding))
    return replace(from_tables(tables, text, label, client, say), caveats=caveats)


def from_splits(
    name: str,
    splits: Mapping[str, Any],
    text: TextColumns,
    label: str,
    say: Say = silent,
    client: str | None = None,
) -> Corpus:
    """A corpus of `train`, and the first of `test` and `validation` that has labels.

    Rows without a label are left out and counted, since a published set can't be edited.
    """
    used: list[Table] = []
    caveats: list[str] = []
    for split, table in as_tables(name, splits, _wanted(text, label, client)).items():
        labels, where = _labels(table.frame[label], table.where), table.where
        kept = table.frame.filter(labels.is_not_null() & (labels != HIDDEN).any())
        if left := len(labels) - len(kept):
            say(
                f"{where.replace('`', '')}: {left} of {len(labels)} rows have no label,"
                " and are left out"
            )
        if len(kept):
            if split == "validation" and "test" in splits and len(used) == 1:
                caveats.append(str(scored_on_validation(f"`{name}`", "its split `test`")))
            used.append(Table(kept, where))
        elif not used:
            raise ConfigError(f"{where} has no labels", "choose a data set that has them")
    return replace(from_tables(used[:2], text, label, client, say), caveats=caveats)


def read_rows(path: Path, text: str, label: str, say: Say = silent) -> Samples:
    """The labelled texts of a file; rows without text are left out, and counted.

    Raises ConfigError for a file that can't be read, lacks a column, or has a row without a label.
    """
    table = read_as_written(path, _wanted(text, label), say)
    return _rows(table, text, label, say).select("label", "text").rows()


def _names(text: TextColumns) -> list[str]:
    return [text] if isinstance(text, str) else list(dict.fromkeys(text))


def _wanted(text: TextColumns, label: str, client: str | None = None) -> Wanted:
    if label in _names(text):
        raise ConfigError(
            f"`--text-col` and `--label-col` are both `{label}`",
            "give the columns of texts and labels",
        )
    texts = dict.fromkeys(_names(text), "--text-col")
    return texts | {label: "--label-col"} | ({client: "--client-col"} if client else {})


def from_tables(
    tables: Sequence[Table], text: TextColumns, label: str, client: str | None, say: Say
) -> Corpus:
    """A corpus of a table to train on, and of one to test on if there are two."""
    splits = [_rows(table, text, label, say) for table in tables]
    made = corpus(*(rows.select("label", "text").rows() for rows in splits))
    fields = pl.concat(splits)["fields"].struct.unnest().fill_null("")
    made = replace(made, fields=fields.to_dict(as_series=False))
    if not client:
        return made
    owners = owners_of(tables[0], client).gather(splits[0]["row"]).to_list()
    return replace(made, owners={client: owners + [None] * (len(made.texts) - len(owners))})


def _rows(table: Table, text: TextColumns, label: str, say: Say) -> pl.DataFrame:
    """Number, text, label and fields of the rows that have a text in any of its columns."""
    where = table.where
    fields = pl.DataFrame({name: _texts(table.series(name), where) for name in _names(text)})
    texts = fields.select(pl.concat_str(pl.all(), separator=" ", ignore_nulls=True)).to_series()
    labels = _labels(table.series(label), where)
    rows = pl.DataFrame({"text": texts, "label": labels, "fields": fields.to_struct()})
    found = rows.with_row_index("row").filter(pl.col("text").str.len_bytes() > 0)
    empty = len(rows) - len(found)
    without = f", {empty} without a text" if empty else ""
    say(f"{where.replace('`', '')}: {len(found)} rows{without}")
    if found.is_empty():
        raise ConfigError(f"{where} has no row with a text", "give a table with rows")
    for field in found["fields"].struct.unnest():
        if lacking := field.null_count():
            first = table.place(found["row"].filter(field.is_null())[0])
            say(f"warning: rows without `{field.name}` are kept ({lacking}, the first in {first})")
    for column in ("text", "label"):
        odd = found.filter(pl.col(column).str.to_lowercase().is_in(MISSING))
        if len(odd):
            place = f"{len(odd)} such, the first in {table.place(odd['row'][0])}"
            say(f"warning: the {column} `{odd[column][0]}` is kept, but may mean none ({place})")
    _check_rows(found, table, label)
    return found


def _texts(column: pl.Series, where: str) -> pl.Series:
    if column.dtype not in (pl.String, pl.Categorical, pl.Enum, pl.Null):
        raise ConfigError(
            f"the column `{column.name}` of {where} holds no texts, but {column.dtype}",
            "give the column of the texts as `--text-col`",
        )
    return column.cast(pl.String).str.strip_chars().replace("", None)


def _labels(column: pl.Series, where: str) -> pl.Series:
    """As strings; null where there is none."""
    if column.dtype.is_nested():
        raise ConfigError(
            f"the column `{column.name}` of {where} has several values in a row, {column.dtype}",
            "give a column with one label for each text as `--label-col`",
        )
    if column.dtype.is_float():
        column = column.fill_nan(None)
    names = column.cast(pl.String).str.strip_chars().str.normalize("NFC").replace("", None)
    return names.str.replace(r"^([+-]?\d+)(?:\.0*|,00?)$", "$1")


def _check_rows(rows: pl.DataFrame, table: Table, label: str) -> None:
    where = table.where
    unlabelled = rows.filter(pl.col("label").is_null())
    if len(unlabelled):
        place = table.place(unlabelled["row"][0])
        if len(unlabelled) == 1:
            what = f"{where} has a text without a label in {place}"
            raise ConfigError(what, "label it or take it out")
        what = f"{where} has {len(unlabelled)} texts without a label, the first in {place}"
        raise ConfigError(what, "label them or take them out")
    for column in ("text", "label"):
        broken = rows.filter(pl.col(column).str.contains("\0", literal=True))
        if len(broken):
            raise ConfigError(
                f"{where} has a NUL character in the {column} of {table.place(broken['row'][0])}",
                "take it out, in a text file with `tr -d '\\000' < FILE > NEW`",
            )
    names = rows["label"].unique()
    if names.str.contains(NUMBER).all() and names.str.contains(DECIMAL).any():
        odd = rows.filter(pl.col("label").str.contains(DECIMAL))["label"][0]
        raise ConfigError(
            f"{where} has the label {odd} in `{label}`: a measure, and no class",
            "give another `--label-col`, round the values, or write classes as words",
        )
    if len(names) > max(MANY, len(rows) / 2):
        raise ConfigError(
            f"`{label}` has {len(names)} different labels in {len(rows)} rows of {where}",
            "give the column of the classes as `--label-col`",
        )


def _check_test(train: set[str], test: set[str]) -> None:
    if test == {HIDDEN} and HIDDEN not in train:
        raise ConfigError(
            f"all test rows have the label {HIDDEN}: the true ones are hidden",
            "give test rows with labels, or none: then a tenth of the others is set apart",
        )
    if not train & test:
        raise ConfigError(
            f"no test row has a label of the training rows: {_some(test)} there, {_some(train)}"
            " here",
            "write the labels of both in the same way",
        )


def _some(labels: set[str]) -> str:
    first = sorted(labels, key=_order)[:3]
    return ", ".join(f"`{each}`" for each in first) + (", ..." if len(labels) > 3 else "")


def _order(label: str) -> tuple[bool, float, str]:
    """Whole numbers first, by value; then names."""
    number = label.isascii() and label.removeprefix("-").isdigit()
    return not number, float(label) if number else 0.0, label
