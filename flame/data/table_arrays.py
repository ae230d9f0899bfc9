"""Tables as the arrays that a task returns: x, y, and further columns by name."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl
from numpy.typing import NDArray

from flame.data.class_numbers import number_classes
from flame.data.json_records import column_of
from flame.data.leaf import Unusual, read_samples
from flame.data.owners import owner_name
from flame.data.pictures import Size, decode
from flame.data.tables import Table, files_of_split, read_as_written, read_files, single_values
from flame.data.text_files import as_warning, silent
from flame.data.train_test_files import copies_among
from flame.errors import ConfigError

Arrays = tuple[NDArray[Any], NDArray[Any], dict[str, NDArray[Any]]]


def read_table(
    path: Path | str,
    image: str = "image",
    label: str = "label",
    size: Size | None = None,
    classes: Sequence[str] | None = None,
    split: str | None = None,
) -> Arrays:
    """Pictures, labels, and the other columns by name, such as the writer of each sample.

    path: a file, a folder of files, or a pattern such as `cifar10/train-*.parquet`.
    image, label: names of columns.
    size: (h, w) that the pictures are scaled to; None where all have the same.
    classes: names of the classes, for labels that are words; None for the names in sorted
        order. A test or validation split gets the numbers of the training split beside it.
    split: of a folder with splits: `train`, `validation`, `test`, or `all`.
    Raises ConfigError where files, columns or labels are missing.
    """
    table = read_as_written(path, {image: "image=", label: "label="}, split=split)
    if isinstance(table.frame[image].dtype, pl.Struct):  # of the bytes of a file, and its name
        unpacked = pl.col(image).struct.field("bytes").alias(image)
        table = Table(table.frame.with_columns(unpacked), table.where, table.places)

    def table_of(other: Path, split: str | None) -> Table:
        return read_as_written(other, {label: "label="}, silent, split=split)

    pictures = table.require(image)
    y = _labels(table, label, classes, Path(path), split, table_of)
    if pictures.dtype != pl.Binary:
        raise ConfigError(
            f"the column `{image}` of `{path}` holds {pictures.dtype}, not the bytes of pictures",
            "give another `image=`",
        )
    others = {
        each.name: each.to_numpy()
        for each in table.frame.drop(image, label)
        if not each.dtype.is_nested() and each.dtype not in (pl.Binary, pl.Object)
    }
    return decode(pictures, size), y, others


def read_leaf(
    path: Path | str, classes: Sequence[str] | None = None, split: str | None = None
) -> Arrays:
    """x, y and the column `user` of LEAF's JSON (Caldas et al., 2018).

    x is float32 (n, features) for FEMNIST and Synthetic. For Shakespeare, Sent140 and CelebA it has
    strings: texts, or names of files.

    path: a file, or the folder of a split, such as `femnist/data/train`.
    classes, split: as for `read_table`.
    """
    x, table, users = _read_leaf(Path(path), split)
    y = _labels(table, "y", classes, Path(path), split, lambda *other: _read_leaf(*other)[1])
    return x, y, {"user": users}


def _read_leaf(path: Path, split: str | None) -> tuple[NDArray[Any], Table, NDArray[Any]]:
    """Return the inputs, a table with the column `y`, and the user of each sample."""
    files = files_of_split(path, split)
    try:
        if copies_among(files):
            raise Unusual  # the general reader leaves them out, and says so
        x, y, users = read_samples(files)
    except Unusual:
        table = read_files(files, path, dict.fromkeys(["user", "x", "y"], "columns="), as_warning)
        return _leaf_inputs(table, path), table, table.require("user").to_numpy()
    table = Table(pl.DataFrame([column_of("y", y), column_of("user", users)]), f"`{path}`")
    return x, table, table.require("user").to_numpy()


def _leaf_inputs(table: Table, path: Path) -> NDArray[Any]:
    x = table.require("x")
    try:
        values = x.to_numpy() if x.dtype == pl.String else np.stack([*x.to_numpy()], dtype="f4")
    except ValueError, TypeError:
        what = f"the `x` of `{path}` are neither texts nor lists of equally many numbers"
        raise ConfigError(what, "read them with `flame.data.read_columns`") from None
    if values.dtype == np.float32 and len(missing := np.argwhere(np.isnan(values))):
        what = f"`{path}` lacks a number in {table.place(missing[0][0])}"
        raise ConfigError(what, "take that sample out")
    return values


def read_fedscale(
    mapping: Path | str, root: Path | str | None = None, size: Size | None = None
) -> Arrays:
    """Pictures, labels and the column `client_id` of a FedScale data set (Lai et al., ICML 2022).

    mapping: such as `femnist/client_data_mapping/train.csv`.
    root: the folder in which its paths begin; None for the one above the mapping's folder.
    size: as for `read_table`.
    """
    wanted = dict.fromkeys(["client_id", "sample_path", "label_id"], "columns=")
    table = read_as_written(mapping, wanted)
    folder = Path(root or Path(mapping).absolute().parent.parent)
    files = [folder / name.strip() for name in table.require("sample_path")]
    y = _class_numbers(table, "label_id")
    return decode(files, size), y, {"client_id": owners_of(table, "client_id").to_numpy()}


def owners_of(table: Table, column: str) -> pl.Series:
    """Return the name of each row's owner (`flame.data.owners`); as integers if all are."""
    written = single_values(table, column, "give a column with one client for each row")
    written = written.cast(pl.String)
    names = written.replace({text: owner_name(text) for text in written.unique()})
    return names.cast(pl.Int64) if names.str.contains(r"^(0|[1-9][0-9]{0,17})$").all() else names


def _labels(
    table: Table,
    column: str,
    classes: Sequence[str] | None,
    path: Path,
    split: str | None,
    table_of: Callable[[Path, str | None], Table],
) -> NDArray[np.int64]:
    """path, split: from where the table is. table_of: reads that of another split."""
    labels = single_values(table, column, "read it with `flame.data.read_columns`")
    if labels.dtype.is_numeric():
        return _class_numbers(table, column)

    def names_in(other: Path, split: str | None) -> list[str]:
        return table_of(other, split).require(column).cast(pl.String, strict=False).to_list()

    return number_classes(labels.cast(pl.String).to_list(), classes, path, split, names_in)


def _class_numbers(table: Table, column: str) -> NDArray[np.int64]:
    written = table.require(column).cast(pl.String).str.strip_chars()
    odd = (~written.str.contains(r"^[0-9]{1,15}(\.0*)?$")).arg_true()
    if len(odd):
        raise ConfigError(
            f"{table.where} has the label {written[odd[0]]} in `{column}`, and classes are numbered"
            f" from 0 on ({table.place(odd[0])})",
            "take a split whose labels aren't hidden, or another `label=`",
        )
    return written.cast(pl.Float64).to_numpy().astype(np.int64)
