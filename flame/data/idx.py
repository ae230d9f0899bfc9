"""idx files, the format of MNIST: a header with the shape, then an array of bytes.

LeCun, Cortes and Burges, "The MNIST database".
"""

from contextlib import suppress
from pathlib import Path
from typing import Any, Literal

import numpy as np
from numpy.typing import NDArray

from flame.data.folder_search import check_split, find_folder
from flame.data.text_files import read_bytes
from flame.errors import ConfigError
from flame.folders import check_access, data_folder

DEBIAN = "usr/share/datasets/fashion-mnist"


def read_idx(path: Path | str) -> NDArray[np.uint8]:
    """The array of one file, compressed (.gz) or not. Raises ConfigError for any other file.

    path: a file in the IDX format of MNIST.
    """
    path = Path(path)
    check_access(path)
    if not path.is_file():
        raise ConfigError(f"there is no `{path}`", "give the path of an idx file")
    with suppress(ValueError, IndexError, ConfigError):  # cut short, or damaged
        content = read_bytes(path)
        start = 4 + 4 * content[3]
        shape = np.frombuffer(content[4:start], ">u4")
        if content[:3] == b"\0\0\x08":
            return np.frombuffer(content, np.uint8, offset=start).reshape(shape)
    raise ConfigError(f"`{path}` isn't a whole idx file of bytes", "download it again")


def load_fashion_mnist(
    split: Literal["train", "test"], folder: Path | str | None = None
) -> tuple[NDArray[Any], NDArray[Any]]:
    """60 000 or 10 000 articles of clothing, 28 x 28 in grey, ten classes (Xiao et al., 2017).

    folder: with the four files; None for Debian's package, installed or unpacked into `data`.
    split: which part of the data set to load.

    Raises ConfigError where they are missing.
    """
    check_split(split)
    part = {"train": "train", "test": "t10k"}[split]
    files = [f"{part}-images-idx3-ubyte.gz", f"{part}-labels-idx1-ubyte.gz"]
    own = data_folder()
    places = [folder] if folder else [own / "fashion-mnist", own / DEBIAN, Path("/") / DEBIAN]
    found = find_folder(
        "Fashion-MNIST",
        files,
        places,
        "run `apt-get install dataset-fashion-mnist`; or, without root, `apt-get download"
        f" dataset-fashion-mnist && dpkg -x dataset-fashion-mnist_*.deb {own}`",
    )
    images, labels = (read_idx(found / file) for file in files)
    return images[:, None], labels.astype(np.int64)
