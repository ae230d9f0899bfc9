"""Finds the images and the labels of a data set, without decoding them."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import polars as pl

from flame.data.hub_downloads import NAME
from flame.data.hub_tables import load_splits
from flame.data.images import folder_reader
from flame.data.images.benchmarks import BENCHMARKS, benchmark_of
from flame.data.images.column_choice import (
    LABELS,
    choose,
    first_values,
    rows_by_split,
    spelled_as,
    splits_in,
)
from flame.data.images.folder_reader import FILE, METADATA, SPLIT
from flame.data.owners import BY_FILE, file_owners
from flame.data.skipped_files import point_out_splits
from flame.data.text_files import Say, saying_text, silent
from flame.data.train_test_files import split_named
from flame.errors import ConfigError, nearest

OF_DATASETS = (".parquet", ".arrow")
"""A folder with such a file is read by the `datasets` library."""
CARD = re.compile(rb"^(configs|dataset_info):", re.MULTILINE)
"""So are metadata beside a README that declares their splits or classes in this way."""


@dataclass
class ImageSplit:
    """One split.

    images: files or their contents, or an array (n, c, h, w) of bytes.
    labels: the name of each image's class; None where it is hidden.
    columns: its other values, such as the writer.
    """

    images: Iterable[Any]
    labels: list[str | None]
    columns: pl.DataFrame = field(default_factory=pl.DataFrame)


@dataclass
class ImageSource:
    """A data set.

    origin: from where it is, in words.
    splits: by the names that it gives them.
    classes: their names in order, if it states them.
    doubts: what the user should know about it.
    """

    origin: str
    splits: dict[str, ImageSplit]
    classes: Sequence[str] = ()
    doubts: list[str] = field(default_factory=list)


def is_folder(data: str) -> bool:
    """Whether `task.data` names a folder. One with a usual name is written as `./mnist`."""
    return data not in BENCHMARKS and Path(data).expanduser().is_dir()


def find_source(
    data: str, image: str | None, label: str | None, split: str | None = None
) -> ImageSource:
    """Return what the task's settings of these names stand for. Raises ConfigError."""
    if is_folder(data):
        return _of_folder(Path(data).expanduser(), image, label, split)
    if data in BENCHMARKS:
        if split is not None:
            raise ConfigError(f"`{data}` has no column of splits", "remove `task.split`")
        return _of_benchmark(data, image, label)
    if "/" not in data or not NAME.fullmatch(data.partition(":")[0]) or Path(data).exists():
        raise ConfigError(
            f"`task.data` is `{data}`, which is neither a folder nor a known data set",
            f"{nearest(data, [*BENCHMARKS])}give a folder, `OWNER/NAME` on Hugging Face, or one of"
            f" {', '.join(BENCHMARKS)}",
        )
    known = benchmark_of(data)
    return _of_library(data, image, label or (known.label if known else None), split)


def _of_benchmark(data: str, image: str | None, label: str | None) -> ImageSource:
    """A copy on this machine comes before the hub."""
    usual, otherwise = BENCHMARKS[data], ""
    if usual.local_copy:
        _refuse_columns(data, image, label)
        try:
            arrays = {name: usual.local_copy(name) for name in ("train", "test")}
        except ConfigError as error:
            otherwise = f". Without the hub: {error.hint}"
        else:
            splits = {name: ImageSplit(x, [*map(str, y)]) for name, (x, y) in arrays.items()}
            return ImageSource("a local copy", splits)
    try:
        return _of_library(str(usual.repository), image, label or usual.label)
    except ConfigError as error:
        raise ConfigError(error.what, error.hint + otherwise) from error


def _refuse_columns(data: str, image: str | None, label: str | None) -> None:
    if image not in (None, "image", "img") or label not in (None, "label"):
        raise ConfigError(f"`{data}` has no columns to choose", "remove `image` and `label`")


# ---- a local folder


def _of_folder(
    folder: Path, image: str | None, label: str | None, split: str | None
) -> ImageSource:
    names, card = folder_reader.names_in(folder), folder / "README.md"
    has_metadata = any(Path(each).name in METADATA for each in names)
    has_card = has_metadata and card.is_file() and CARD.search(card.read_bytes())
    if has_card or any(each.endswith(OF_DATASETS) for each in names):
        return _of_library(str(folder), image, label, split)
    found = ImageSource(f"`{folder}`", {})
    say = saying_text(found.doubts.append)
    if has_metadata:
        table = folder_reader.of_metadata(folder, names, image, say)
    else:
        _refuse_columns(str(folder), image, None)
        table = folder_reader.of_class_folders(folder, say)
    levels = folder_reader.levels_of(table[FILE]).drop(table.columns, strict=False)
    table = table.hstack(levels)
    is_above = has_metadata and folder_reader.lies_above_splits(names)
    columns = table.drop(FILE, SPLIT).columns
    likely = [each for each in columns if each.lower() in LABELS]
    if label in (None, "label") and (is_above or not has_metadata):
        likely, label = spelled_as("label", columns) or likely, None
        if len(likely) != 1:
            label = _level_of_classes(folder, table, levels.columns, say, takes_last=is_above)
    label = choose(str(folder), "label", label, likely, columns)
    if missing := table[label].null_count():
        say(f"{missing} images of `{folder}` have no label, and are left out")
    table = table.drop_nulls(label)
    if is_above:
        found.classes = _in_order_of_folders(table[label], table["folder"])
    for name, rows in _by_split(folder, table, label, split, say).items():
        files, labels = [folder / each for each in rows[FILE]], rows[label].to_list()
        labels = [None] * len(labels) if {*labels} <= {"-1", "-1.0"} else labels
        found.splits[name] = ImageSplit(files, labels, rows.select(columns))
    if label in levels.columns:
        _leave_out_unsorted(found)
    return found


def _level_of_classes(
    folder: Path, table: pl.DataFrame, levels: list[str], say: Say, *, takes_last: bool
) -> str:
    """Return the first level that varies and names no splits, and point out the others."""
    held_out = [each for each in table[SPLIT].drop_nulls().unique() if not _is_train(each)]
    trained = table.filter(~pl.col(SPLIT).is_in(held_out).fill_null(False))
    trained = trained if trained.height else table
    values = {each: trained[each].drop_nulls().unique() for each in levels if each != "folder"}
    named = [each for each in values if not all(split_named(Path(name)) for name in values[each])]
    if not named:
        raise ConfigError(
            f"the images in `{(folder / trained[FILE][0]).parent}` have no class",
            "put those of each class into a folder of its own, inside that of their split, or name"
            " the columns of their `metadata.csv` in `task.image` and `task.label`",
        )
    varied = [each for each in named if len(values[each]) > 1] or named[:1]
    chosen = varied.pop(-1 if takes_last else 0)
    others = [*varied, *table.drop(FILE, SPLIT, *levels).columns]
    if others:
        listed = " or ".join(f"`{each}` ({first_values(trained[each])})" for each in others[:5])
        say(
            f"the classes of `{folder}` are taken to be `{chosen}`"
            f" ({first_values(trained[chosen])}), but may be {listed}; say which in `task.label`"
        )
    return "folder" if takes_last and chosen == named[-1] else chosen


def _in_order_of_folders(labels: pl.Series, folders: pl.Series) -> list[str]:
    """Return the classes if each has one folder, in the order of these, as `datasets` has them."""
    pairs = sorted({*zip(folders.fill_null(""), labels, strict=True)})
    are_alike = len(pairs) == labels.n_unique() == folders.n_unique()
    return [label for _, label in pairs] if are_alike else []


def _by_split(
    folder: Path, table: pl.DataFrame, label: str, split: str | None, say: Say
) -> dict[str, pl.DataFrame]:
    """Folders for several splits come before a column."""
    splits: pl.Series | None = table[SPLIT] if table[SPLIT].count() else None
    if split or table[SPLIT].n_unique() == 1:
        column = splits_in(str(folder), table.drop(FILE, SPLIT, label), split, say)
        splits = splits if column is None else column
    if splits is None:
        return {"train": table}
    return {name: table[rows] for name, rows in rows_by_split(str(folder), splits, say).items()}


def _leave_out_unsorted(source: ImageSource) -> None:
    """A folder such as `test/images` is no class."""
    splits = source.splits
    trained = {label for name in filter(_is_train, splits) for label in splits[name].labels}
    for name in [each for each in splits if trained and trained.isdisjoint(splits[each].labels)]:
        source.doubts.append(
            f"the split `{name}` of {source.origin} is left out, since its folders, such as"
            f" `{splits.pop(name).labels[0]}`, are no classes of the training images; to use it,"
            f" put its images into folders named like those, such as `{min(map(str, trained))}`"
        )


def _is_train(name: str) -> bool:
    return split_named(Path(name)) == "train"


# ---- the `datasets` library


def _of_library(
    name: str, image: str | None, label: str | None, split: str | None = None
) -> ImageSource:
    splits = load_splits(name, silent)  # which says if the library is missing
    if Path(name).is_dir():
        point_out_splits(Path(name), splits)

    from datasets import ClassLabel, Image, Value, concatenate_datasets

    features = next(iter(splits.values())).features

    def having(kind: Any) -> list[str]:
        return [column for column, feature in features.items() if isinstance(feature, kind)]

    scalars = having(ClassLabel | Value)
    likely = [each for each in scalars if each in having(ClassLabel) or each.lower() in LABELS]
    image = choose(name, "image", image, having(Image), having(Image))
    label = choose(name, "label", label, likely, scalars)
    found = ImageSource(f"`{name}`", {}, getattr(features[label], "names", ()))
    has_parquet = Path(name).is_dir() and any(Path(name).rglob("*.parquet"))
    lacks_files = has_parquet and not spelled_as(BY_FILE, [*features])
    owners = _files_of_rows(name, splits) if lacks_files else {}
    if owners:
        splits = {part: rows.add_column(BY_FILE, owners[part]) for part, rows in splits.items()}
    if split or len(splits) == 1:
        whole, say = concatenate_datasets([*splits.values()]), saying_text(found.doubts.append)
        others = whole.select_columns(scalars).to_polars().drop(label)
        if (column := splits_in(name, others, split, say)) is not None:
            parts = rows_by_split(name, column, say)
            splits = {part: whole.select(rows) for part, rows in parts.items()}
    for part, rows in splits.items():
        columns = rows.select_columns([*scalars, BY_FILE] if owners else scalars).to_polars()
        labels = _class_names(columns[label], rows.features[label])
        files = rows.select_columns(image).cast_column(image, Image(decode=False))
        found.splits[str(part)] = ImageSplit(_contents(files, image), labels, columns)
    return found


def _files_of_rows(folder: str, splits: Mapping[str, Any]) -> dict[str, list[str]]:
    """Return the file of each row by split; nothing unless the rows are those of Parquet files."""
    from datasets import load_dataset_builder

    found: dict[str, list[str]] = {}
    with suppress(ValueError, OSError, pl.exceptions.PolarsError):
        for part, names in load_dataset_builder(folder).config.data_files.items():
            sizes = (pl.scan_parquet(name, glob=False).select(pl.len()).collect() for name in names)
            owned = zip(file_owners([*map(Path, names)]), sizes, strict=True)
            found[str(part)] = [owner for owner, size in owned for _ in range(size.item())]
    is_whole = all(len(found.get(part, ())) == len(rows) for part, rows in splits.items())
    return found if is_whole else {}


def _class_names(column: pl.Series, feature: Any) -> list[str | None]:
    """Published test sets have the label -1 where the true one is kept secret."""
    values = (column.fill_nan(None) if column.dtype.is_float() else column).to_list()
    if hasattr(feature, "names"):
        return [*map(dict(enumerate(feature.names)).get, values)]
    hidden = (None, "", -1) if {*values} == {-1} else (None, "")
    return [None if each in hidden else str(each) for each in values]


def _contents(files: Any, column: str) -> Iterator[bytes | Path]:
    from datasets.utils.file_utils import xopen

    for batch in files.iter(1024):
        for cell in batch[column]:
            if not cell or cell["bytes"] is not None:
                yield cell["bytes"] if cell else b""
            elif "://" in cell["path"]:  # in an archive, or on the hub
                with xopen(cell["path"], "rb") as file:
                    yield file.read()
            else:
                yield Path(cell["path"])
