"""Finds the images and the labels of a data set, without decoding them."""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from glob import iglob
from pathlib import Path
from typing import Any

import polars as pl
from PIL.Image import registered_extensions

from flame.data.downloads import NAME
from flame.data.files import silent
from flame.data.hub import load_splits
from flame.data.images.benchmarks import BENCHMARKS, benchmark_of
from flame.data.pictures import OF_SYSTEMS, pictures_in
from flame.data.splits import split_named
from flame.errors import ConfigError, nearest

OF_DATASETS = ("*.parquet", "*.arrow", "metadata.csv", "metadata.jsonl")
"""A folder with such a file is read by the `datasets` library."""
LABELS = ("label", "labels", "class", "target", "y")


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


def find_source(data: str, image: str | None, label: str | None) -> ImageSource:
    """Return what the task's settings of these names stand for. Raises ConfigError."""
    if is_folder(data):
        folder = Path(data).expanduser()
        # Unlike `rglob`, this skips hidden folders, such as that of flame's decoded images.
        if any(any(iglob(f"**/{each}", root_dir=folder, recursive=True)) for each in OF_DATASETS):
            return _of_library(str(folder), image, label)
        _refuse_columns(data, image, label)
        return _of_class_folders(folder)
    if data in BENCHMARKS:
        return _of_benchmark(data, image, label)
    if "/" not in data or not NAME.fullmatch(data.partition(":")[0]) or Path(data).exists():
        raise ConfigError(
            f"`task.data` is `{data}`, which is neither a folder nor a known data set",
            f"{nearest(data, [*BENCHMARKS])}give a folder, `OWNER/NAME` on Hugging Face, or one of"
            f" {', '.join(BENCHMARKS)}",
        )
    known = benchmark_of(data)
    return _of_library(data, image, label or (known.label if known else None))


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


# ---- a folder for each class


def _of_class_folders(folder: Path) -> ImageSource:
    """A folder is a split only if it has folders itself: `train` is also a class of vehicles."""
    entries = _visible_in(folder)
    splits = [each for each in entries if split_named(each) and _has_folders(each)]
    found = ImageSource(f"`{folder}`", {})
    for name, place in ({each.name: each for each in splits} or {"train": folder}).items():
        files, labels = pictures_in(place)
        found.splits[name] = ImageSplit(files, [*labels])
        if all(split_named(Path(label)) for label in {*labels}):
            raise ConfigError(
                f"the images in `{files[0].parent}` have no class",
                "put those of each class into a folder of its own, inside that of their split",
            )
    unused = [each for each in entries if each not in splits and (splits or each.is_file())]
    unused += [each for split in splits for each in _visible_in(split) if each.is_file()]
    if unused := [each for each in unused if each.is_dir() or _is_image(each)]:
        more = f" and {len(unused) - 1} more are" if unused[1:] else " is"
        found.doubts.append(f"`{unused[0]}`{more} left out, as no folder of a class has it")
    return found


def _visible_in(folder: Path) -> list[Path]:
    return sorted(each for each in folder.glob("[!.]*") if each.name not in OF_SYSTEMS)


def _has_folders(folder: Path) -> bool:
    return any(map(Path.is_dir, _visible_in(folder)))


def _is_image(file: Path) -> bool:
    return file.suffix.lower() in registered_extensions()


# ---- the `datasets` library


def _of_library(name: str, image: str | None, label: str | None) -> ImageSource:
    splits = load_splits(name, silent)  # which says if the library is missing

    from datasets import ClassLabel, Image, Value

    features = next(iter(splits.values())).features

    def having(kind: Any) -> list[str]:
        return [column for column, feature in features.items() if isinstance(feature, kind)]

    scalars = having(ClassLabel | Value)
    likely = [each for each in scalars if each in having(ClassLabel) or each.lower() in LABELS]
    image = _choose(name, "image", image, having(Image), having(Image))
    label = _choose(name, "label", label, likely, scalars)
    found = ImageSource(f"`{name}`", {}, getattr(features[label], "names", ()))
    for split, rows in splits.items():
        columns = rows.select_columns(scalars).to_polars()
        labels = _class_names(columns[label], rows.features[label])
        files = rows.select_columns(image).cast_column(image, Image(decode=False))
        found.splits[str(split)] = ImageSplit(_contents(files, image), labels, columns)
    return found


def _choose(
    name: str, setting: str, given: str | None, likely: list[str], possible: list[str]
) -> str:
    """Return the column that is given, or else the only likely one."""
    if given in possible or (given is None and len(likely) == 1):
        return given or likely[0]
    if not possible:
        raise ConfigError(
            f"`{name}` has no column of {setting}s",
            "give a data set whose features are an `Image` and a class for it",
        )
    what = (
        f"has no column `{given}` of {setting}s" if given else f"doesn't say which is the {setting}"
    )
    choices = possible if given or not likely else likely
    raise ConfigError(f"`{name}` {what}", f"set `task.{setting}` to one of {', '.join(choices)}")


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
