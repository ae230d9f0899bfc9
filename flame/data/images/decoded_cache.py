"""Decodes a data set once, into `.decoded` in the folder of data.

Later runs map that array into memory, so processes share it, and nothing asks the hub again. A
folder of images is decoded anew when one of its files has changed, and any data set when the code
that decodes it has. If its source can't be reached then, the older images serve, with a warning.
"""

import json
import os
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from glob import escape, iglob
from hashlib import blake2b
from itertools import chain, compress
from pathlib import Path
from typing import Any
from zipfile import BadZipFile

import numpy as np
import polars as pl
import polars.selectors as cs
from numpy.typing import NDArray
from PIL.Image import Image

from flame.data.corpora.corpus import nine_to_one, save
from flame.data.images.column_choice import held_out_values
from flame.data.images.sources import ImageSource, ImageSplit, find_source, is_folder
from flame.data.leakage import KEEPS_SPLITS, SPLIT_ONCE, is_leak
from flame.data.name_order import spelling
from flame.data.owners import number_owners
from flame.data.pictures import decode
from flame.data.text_files import Say, saying_text
from flame.data.train_test_files import split_named
from flame.errors import ConfigError
from flame.folders import data_folder
from flame.system.durable_files import replacing
from flame.system.flame_source import cache_mark
from flame.system.long_loops import track
from flame.system.quoting import name_part

MANY_CLASSES = 20
"""More classes than these, with fewer than two images each, point to a wrong column."""
TOO_HIGH = "so scores may be too high"
"""By these words, a doubt from the cache is known to be about the scores."""
USUAL_COPIES = 0.01
"""The share of test images that may also be training images without a warning."""


@dataclass(frozen=True)
class DecodedImages:
    """A data set.

    pixels: (n, channels, height, width), of all splits.
    labels: (n,) positions among `classes`.
    splits: the positions of `train`, `test`, and perhaps `validation`.
    columns: the other values of the images, such as their writers.
    mean, std: of each channel of the training images, between 0 and 1.
    origin: from where they are, and which of them are tested on, in words.
    doubts: what the user should know about them.
    """

    pixels: NDArray[np.uint8]
    labels: NDArray[np.int64]
    splits: dict[str, NDArray[np.int64]]
    columns: pl.DataFrame
    classes: list[str]
    mean: list[float]
    std: list[float]
    origin: str
    doubts: list[str]
    digest: str


@dataclass(frozen=True)
class ImageRequest:
    """Which images are wanted. All fields but `fitted` are settings of the task.

    fitted: names the `fit` that gives them a common size; None for none.
    """

    data: str
    image: str | None = None
    label: str | None = None
    size: int | None = None
    split: str | None = None
    fitted: str | None = None

    def stored(self) -> DecodedImages | None:
        """Return the images if today's code has decoded them."""
        return self._read(self._folder)

    def stored_by_any_code(self) -> DecodedImages | None:
        """Return the images as they were last decoded."""
        folders = self._stem.parent.glob(f"{escape(self._stem.name)}*")
        newest_first = sorted(folders, key=os.path.getmtime, reverse=True)
        return next(filter(None, map(self._read, newest_first)), None)

    def _read(self, folder: Path) -> DecodedImages | None:
        try:
            about = json.loads((folder / "about.json").read_bytes())
            if about.pop("files") != self._listing():
                return None
            with np.load(folder / "rows.npz") as file:
                splits = dict(file)
            pixels = np.load(folder / "pixels.npy", mmap_mode="r")
            columns = pl.read_parquet((folder / "columns.parquet").read_bytes())
        except OSError, ValueError, EOFError, BadZipFile, pl.exceptions.PolarsError:
            return None
        return DecodedImages(pixels, splits.pop("labels"), splits, columns, **about)

    def load(self, fit: Callable[[Image], Image] | None = None) -> DecodedImages:
        """Return the images, which are decoded unless they have been. Raises ConfigError."""
        if (found := self.stored()) is not None:
            return found
        files = self._listing()
        try:
            source = find_source(self.data, self.image, self.label, self.split)
        except ConfigError as error:
            if is_folder(self.data) or (older := self.stored_by_any_code()) is None:
                raise
            doubt = (
                f"the images of `{self.data}` were decoded by other code than today's, and can't be"
                f" decoded again: {error.what}"
            )
            return replace(older, doubts=[*older.doubts, doubt])
        found = _decode(source, self.size, fit)
        try:
            self._store(found, files)
        except OSError as error:
            if self.stored_by_any_code() is not None:  # a folder that was filled, and is only read
                return found
            raise ConfigError(
                f"the decoded images can't be written to `{self._folder}`: {error}",
                "set FLAME_DATA to a folder that has room for them",
            ) from None
        return self.stored() or found

    def _store(self, images: DecodedImages, files: str) -> None:
        about: dict[str, Any] = dict(vars(images), files=files)
        folder = self._folder
        save(folder / "pixels.npy", about.pop("pixels"))
        with replacing(folder / "rows.npz") as temporary, temporary.open("wb") as file:
            np.savez(file, labels=about.pop("labels"), **about.pop("splits"))
        with replacing(folder / "columns.parquet") as temporary:
            about.pop("columns").write_parquet(temporary)
        with replacing(folder / "about.json") as temporary:  # last, as it vouches for the others
            temporary.write_text(json.dumps(about))

    @property
    def _folder(self) -> Path:
        return Path(f"{self._stem}-{cache_mark('decoded images')}")

    @property
    def _stem(self) -> Path:
        """How the folders of all code begin. It is the whole name of that of flame 0.7."""
        data = str(Path(self.data).expanduser().resolve()) if is_folder(self.data) else self.data
        key = repr((1, data, self.image, self.label, self.size, self.fitted)) + (self.split or "")
        digest = blake2b(key.encode(), digest_size=6).hexdigest()
        # Hidden, so that it is no part of a data set in the folder of data itself.
        return data_folder() / ".decoded" / f"{name_part(Path(data).name)}-{digest}"

    def _listing(self) -> str:
        """Return a digest of the names, sizes and times of a folder's files."""
        if not is_folder(self.data):
            return ""
        hasher, top = blake2b(digest_size=16), Path(self.data).expanduser()
        for name in sorted(iglob("**", root_dir=top, recursive=True)):
            if os.path.isfile(path := os.path.join(top, name)):
                status = os.stat(path)
                hasher.update(repr((name, status.st_size, status.st_mtime_ns)).encode())
        return hasher.hexdigest()


def _decode(
    source: ImageSource, size: int | None, fit: Callable[[Image], Image] | None
) -> DecodedImages:
    roles = _roles(source)
    used = [source.splits[name] for name in roles]
    is_labelled = [label is not None for split in used for label in split.labels]
    names = [label for split in used for label in split.labels if label is not None]
    classes, labels = _number_classes(source, names)
    role_of = np.repeat([*roles.values()], [len(split.labels) for split in used])[is_labelled]
    splits = {role: np.flatnonzero(role_of == role) for role in roles.values()}
    tested = ", ".join(f"`{name}`" for name, role in roles.items() if role == "test")
    if not tested:
        trained = splits["train"]
        splits["train"], splits["test"] = (trained[part] for part in nine_to_one(len(trained)))
    pixels = _pixels(used, is_labelled, size, fit, saying_text(source.doubts.append))
    columns = pl.concat([split.columns for split in used])
    columns = columns.filter(is_labelled) if columns.width else columns
    hasher = blake2b(repr(pixels.shape).encode(), digest_size=16)
    for array in (pixels, labels, *splits.values()):
        hasher.update(np.asarray(array).data)
    doubts = [*source.doubts, *_doubts(source.origin, classes, labels, splits)]
    doubts += _leaks(source.origin, pixels, labels, splits)
    # Beside a split that is used, other columns of metadata are mostly further folds.
    suspects = cs.string() & (cs.matches(r"^folder_\d+$") if tested else ~cs.matches("(?i)^split$"))
    ignored = _ignored_splits(source.origin, columns.select(suspects), splits["train"])
    # With test images of its own, as from another domain, a run may mean to train on all others.
    doubts += [f"{each} {'would use these splits' if tested else KEEPS_SPLITS}" for each in ignored]
    if missing := is_labelled.count(False):
        doubts.append(f"{missing} images of {source.origin} have no label, and are left out")
    return DecodedImages(
        pixels,
        labels,
        splits,
        columns,
        classes,
        *_mean_and_std(pixels, splits["train"]),
        f"{source.origin}, tested on {tested or 'a random tenth'}",
        doubts,
        hasher.hexdigest(),
    )


def _roles(source: ImageSource) -> dict[str, str]:
    """Return what each split is used for. Without labelled test images, it is the validation's."""
    labelled = [name for name, split in source.splits.items() if any(split.labels)]
    roles = {name: role for name in labelled if (role := split_named(Path(name)))}
    if "train" not in roles.values():
        raise ConfigError(
            f"{source.origin} has no split `train` with labels, only {', '.join(source.splits)}",
            "choose a data set that has one",
        )
    if "test" in roles.values():
        return roles
    return {name: role.replace("validation", "test") for name, role in roles.items()}


def _number_classes(source: ImageSource, names: list[str]) -> tuple[list[str], NDArray[np.int64]]:
    """Return the classes, in their stated order or else sorted, and the number of each name."""
    if {*names} <= {*source.classes}:
        numbers = {name: number for number, name in enumerate(source.classes)}
        classes, labels = [*source.classes], np.array([numbers[name] for name in names])
    else:
        classes, labels = number_owners(np.array(names), are_classes=True)
    present = len({*labels.tolist()})
    if present < 2 or (present > max(MANY_CLASSES, len(names) / 2) and not source.classes):
        raise ConfigError(
            f"the {len(names)} images of {source.origin} have {present} different labels, such as"
            f" `{names[0]}`",
            "give the column of the classes as `task.label`, or a folder with one for each class",
        )
    return classes, labels


def _pixels(
    used: list[ImageSplit],
    is_labelled: list[bool],
    size: int | None,
    fit: Callable[[Image], Image] | None,
    say: Say,
) -> NDArray[np.uint8]:
    if size is None and all(isinstance(split.images, np.ndarray) for split in used):
        return np.concatenate([np.asarray(split.images) for split in used])
    files = compress(chain.from_iterable(split.images for split in used), is_labelled)
    shown = track(files, "decoding the images", sum(is_labelled))
    return decode(shown, (size, size) if size else None, fit, say)


def _doubts(
    origin: str, classes: list[str], labels: NDArray[np.int64], splits: dict[str, Any]
) -> Iterator[str]:
    usual = {spelling(name): name for name in classes}
    twins = [name for name in classes if usual[spelling(name)] != name]
    is_alphabet = len(twins) > 10 and all(len(name) == 1 for name in twins)  # as in EMNIST
    if twins and not is_alphabet:
        yield (
            f"`{twins[0]}` and `{usual[spelling(twins[0])]}` are two classes of {origin}; if they"
            " are one, spell all labels alike"
        )
    if "-1" in classes and len(classes) > 2:
        yield f"`-1` is a class of {origin}; if it stands for no label, leave those cells empty"
    if len(untrained := np.setdiff1d(labels[splits["test"]], labels[splits["train"]])):
        yield (
            f"{len(untrained)} classes of {origin}, such as `{classes[untrained[0]]}`, have test"
            " images but no training images"
        )


def _ignored_splits(origin: str, columns: pl.DataFrame, trained: NDArray[np.int64]) -> list[str]:
    for column in columns:
        held_out = held_out_values(column)
        if count := column.gather(trained).is_in(held_out).sum():
            return [
                f"{count} images of {origin} in `{'`, `'.join(held_out[:3])}` are trained on,"
                f" {TOO_HIGH}; `task.split: {column.name}`"
            ]
    return []


def _leaks(
    origin: str, pixels: NDArray[np.uint8], labels: NDArray[np.int64], splits: dict[str, Any]
) -> Iterator[str]:
    train, test = (
        [(hash(pixels[row].tobytes()), labels[row]) for row in splits[name]]
        for name in ("train", "test")
    )
    trained = {image for image, _ in train}
    both = sum(image in trained for image, _ in test)
    if both > USUAL_COPIES * len(test):
        is_wrong = is_leak(train, test, are_as_many=len(train) == len(test))
        remedy = f"; {SPLIT_ONCE}" if is_wrong else ""
        yield (
            f"{both} of the {len(test)} test images of {origin} are also training images,"
            f" {TOO_HIGH}{remedy}"
        )


def _mean_and_std(
    pixels: NDArray[np.uint8], rows: NDArray[np.int64]
) -> tuple[list[float], list[float]]:
    """They are rounded as a run prints them, so that anybody can repeat it."""
    counts = np.zeros((pixels.shape[1], 256))
    for some in np.array_split(rows, 1 + len(rows) * pixels[0].size // (1 << 22)):
        counts += [np.bincount(each.ravel(), minlength=256) for each in pixels[some].swapaxes(0, 1)]
    shares, values = counts / counts.sum(1, keepdims=True), np.arange(256) / 255
    mean = shares @ values
    std = np.sqrt((shares * (values - mean[:, None]) ** 2).sum(1)).round(4)
    return mean.round(4).tolist(), np.where(std, std, 1).tolist()
