"""Reads a local folder of images into one table, with a row for each file.

Its columns are those of the metadata, and the levels of folders: `folder_1` is the top one,
`folder_2` the next, and `folder` the one that has the file. All values are text.

The order of rows and splits decides each client's samples, and so must never change. With metadata
it is that of the `datasets` library.
"""

import os
import posixpath
from glob import iglob
from pathlib import Path, PurePosixPath

import polars as pl
from PIL.Image import registered_extensions

from flame.data.images.column_choice import choose
from flame.data.pictures import pictures_in
from flame.data.tables import Table, read_as_written
from flame.data.text_files import Say, plain_name
from flame.data.train_test_files import WORDS, split_named
from flame.errors import ConfigError
from flame.folders import OF_SYSTEMS, check_access, in_order

METADATA = ("metadata.csv", "metadata.jsonl")
FILE, SPLIT = "/file", "/split"
"""Two further columns: the path within the folder, and the split whose folder has the row."""
NO_VALUE = ("", "NA", "N/A", "n/a", "#N/A", "#NA", "<NA>", "NaN", "nan", "NULL", "null")
"""What programs write into a CSV file for a missing value. `None` is often a class."""


def names_in(folder: Path) -> list[str]:
    """Unlike `rglob`, this skips hidden folders, such as that of flame's decoded images."""
    names = (each.replace(os.sep, "/") for each in iglob("**", root_dir=folder, recursive=True))
    found = sorted(each for each in names if {*each.split("/")}.isdisjoint(OF_SYSTEMS))
    for name in found:
        check_access(folder / name)
    return found


def levels_of(files: pl.Series) -> pl.DataFrame:
    """Return the folders of each file, from the top down, and then its own."""
    folders = pl.Series([file.split("/")[:-1] for file in files], dtype=pl.List(pl.String))
    levels = {
        f"folder_{level + 1}": folders.list.get(level, null_on_oob=True)
        for level in range(max(folders.list.len(), default=0))
    }
    return pl.DataFrame(levels | {"folder": folders.list.last()})


def of_class_folders(folder: Path, say: Say) -> pl.DataFrame:
    """A folder is a split only if it has folders itself: `train` is also a class of vehicles."""
    entries = _visible_in(folder)
    splits = [each for each in entries if split_named(each) and _has_folders(each)]
    rows = [
        (file.relative_to(folder).as_posix(), place.name if splits else None)
        for place in splits or [folder]
        for file in pictures_in(place)[0]
    ]
    unused = [each for each in entries if each not in splits and (splits or each.is_file())]
    unused += [each for split in splits for each in _visible_in(split) if each.is_file()]
    if unused := [each for each in unused if each.is_dir() or _is_image(each)]:
        more = f" and {len(unused) - 1} more are" if unused[1:] else " is"
        say(f"`{unused[0]}`{more} left out, as no folder of a class has it")
    return pl.DataFrame(rows, {FILE: pl.String, SPLIT: pl.String}, orient="row")


def of_metadata(folder: Path, names: list[str], image: str | None, say: Say) -> pl.DataFrame:
    """Return the rows of all metadata, and then the images that these don't list."""
    files = pl.DataFrame({FILE: [each for each in names if _is_image(Path(each))]}, {FILE: str})
    tables = [pl.DataFrame(schema={FILE: pl.String, SPLIT: pl.String})]
    is_above = lies_above_splits(names)
    for name in (each for each in names if posixpath.basename(each) in METADATA):
        if is_above:
            tables += _usable_rows(folder, name, image, say)
        else:
            tables.append(_read_metadata(folder, name, image, say))
    listed = pl.concat(tables, how="diagonal")
    table = pl.concat([listed, files.join(listed, FILE, "anti").sort(FILE)], how="diagonal")
    if is_above:
        splits = pl.Series(SPLIT, [*map(_split_of, table[FILE])], pl.String)
        table = table.with_columns(splits).sort(FILE)
    return table.sort(pl.col(SPLIT).cast(pl.Enum([*WORDS])), nulls_last=True, maintain_order=True)


def lies_above_splits(names: list[str]) -> bool:
    """Whether there are folders for splits, and none of them has metadata."""
    metadata = [each for each in names if posixpath.basename(each) in METADATA]
    places = {posixpath.dirname(each) for each in names if _is_image(Path(each))}
    splits = {_split_of(f"{place}/file") for place in places}
    are_splits = "train" in splits and (None not in splits or len(splits) > 2)
    return bool(metadata) and are_splits and not any(map(_split_of, metadata))


def _split_of(file: str) -> str | None:
    return next(filter(None, (split_named(Path(part)) for part in file.split("/")[:-1])), None)


def _usable_rows(folder: Path, name: str, image: str | None, say: Say) -> list[pl.DataFrame]:
    """Folders of splits can do without metadata, which may be about something else."""
    try:
        table = _read_metadata(folder, name, image, say)
    except ConfigError as error:
        say(f"the metadata aren't used: {error.what}; {error.hint}")
        return []
    exists = pl.Series([(folder / file).is_file() for file in table[FILE]], dtype=pl.Boolean)
    if len(absent := table[FILE].filter(~exists)):
        say(f"{len(absent)} files of `{folder / name}` don't exist, such as `{absent[0]}`")
    return [table.filter(exists)] if exists.any() else []


def _read_metadata(folder: Path, name: str, image: str | None, say: Say) -> pl.DataFrame:
    table, column = _with_files(folder / name, image, say)
    if not table.size:
        raise ConfigError(f"{table.where} has no rows", "list the images in it, or remove it")
    scalars = [
        each for each in table.frame if not (each.dtype.is_nested() or each.dtype.is_object())
    ]
    texts = pl.DataFrame(scalars).cast(pl.String).select(pl.all().str.strip_chars())
    texts = texts.select(pl.all().replace(NO_VALUE if name.endswith(".csv") else "", None))
    files = []
    for row, written in enumerate(table.values(column)):
        file = PurePosixPath(posixpath.normpath(str(written).strip().replace("\\", "/")))
        if file.is_absolute() or ".." in file.parts:
            raise ConfigError(
                f"{table.place(row)} of {table.where} has the file `{written}`",
                "give a path within the folder of that table",
            )
        files.append(str(PurePosixPath(name).parent / file))
    split = pl.lit(_split_of(name), pl.String).alias(SPLIT)
    found = texts.with_columns(pl.Series(FILE, files), split)
    if missing := table.frame[column].null_count():
        say(f"{missing} rows of {table.where} have no `{column}`, and are left out")
    return found.filter(table.frame[column].is_not_null()).drop(column, strict=False)


def _with_files(path: Path, image: str | None, say: Say) -> tuple[Table, str]:
    """Return a table and its column of files. `scan_file_name` has the images `scan`."""

    def tell(line: object) -> None:
        say(str(line).removeprefix("warning: "))

    wanted = "file_name" if image in (None, "image") else str(image)
    try:
        return read_as_written(path, {wanted: "task.image"}, tell).converted(), wanted
    except ConfigError as error:
        if "has no column" not in error.what:
            raise
    table = read_as_written(path, {}, tell).converted()
    if (column := f"{image}_file_name") not in table.columns:
        likely = [each for each in table.columns if plain_name(each).endswith("filename")]
        column = choose(str(path), "image", image, likely, table.columns)
    return table, column


def _visible_in(folder: Path) -> list[Path]:
    return in_order(each for each in folder.glob("[!.]*") if each.name not in OF_SYSTEMS)


def _has_folders(folder: Path) -> bool:
    return any(map(Path.is_dir, _visible_in(folder)))


def _is_image(file: Path) -> bool:
    return file.suffix.lower() in registered_extensions()
