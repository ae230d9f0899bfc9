"""CIFAR-10: 50 000 and 10 000 photographs, 32 x 32 in colour, ten classes (Krizhevsky, 2009)."""

import os
from itertools import pairwise
from pathlib import Path
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from flame.data.folder_search import check_split, find_folder
from flame.data.pictures import decode
from flame.folders import data_folder

FILES = {
    "train": [f"data_batch_{number}.bin" for number in range(1, 6)],
    "test": ["test_batch.bin"],
}
EXCERPT = "cifar10_jpeg_10000_2000.npz"

Data = tuple[NDArray[Any], NDArray[Any]]


def load_cifar10(split: Literal["train", "test"], folder: Path | str | None = None) -> Data:
    """The binary version. Raises ConfigError where it is missing.

    folder: with its files; None for `cifar-10-batches-bin` in the folder of data.
    split: which part of the data set to load.
    """
    check_split(split)
    own = data_folder()
    found = find_folder(
        "CIFAR-10",
        FILES[split],
        [folder or own / "cifar-10-batches-bin"],
        "get https://www.cs.toronto.edu/~kriz/cifar-10-binary.tar.gz, and unpack it with `tar -xzf"
        f" cifar-10-binary.tar.gz -C {own}`",
    )
    records = np.concatenate([np.fromfile(found / file, np.uint8) for file in FILES[split]])
    records = records.reshape(-1, 1 + 3 * 32 * 32)  # a label, and the planes red, green, blue
    return records[:, 1:].reshape(-1, 3, 32, 32), records[:, 0].astype(np.int64)


def load_cifar10_excerpt(split: Literal["train", "test"], folder: Path | str | None = None) -> Data:
    """10 000 and 2 000 pictures of CIFAR-10 as JPEG: too few, and not exact enough, for published
    accuracies.

    folder: with the file; None for `cifar10` in the folder of data, or in `$FLAME_SHARED_DATA`.
    split: which part of the data set to load.

    Raises ConfigError where it is missing.
    """
    check_split(split)
    homes = filter(None, (str(data_folder()), os.environ.get("FLAME_SHARED_DATA")))
    places = [folder] if folder else [Path(home) / "cifar10" for home in homes]
    found = find_folder(
        "CIFAR-10 (excerpt)",
        [EXCERPT],
        places,
        f"set FLAME_SHARED_DATA to the folder that has `cifar10/{EXCERPT}`",
    )
    return read_jpegs(found / EXCERPT, split)


def read_jpegs(path: Path | str, split: str) -> Data:
    """Pictures of an .npz file.

    It has the JPEG files one after another in `<split>_bytes`, the start of each and the end of the
    last one in `<split>_off`, and labels in `<split>_y`.

    path: the file.
    split: the part to read, such as `train`.
    """
    with np.load(path) as held:
        content, starts = held[f"{split}_bytes"].tobytes(), held[f"{split}_off"]
        labels = held[f"{split}_y"].astype(np.int64)
    files = (content[start:end] for start, end in pairwise(starts))
    return decode(files), labels
