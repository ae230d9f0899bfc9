"""Readers of image data sets: they return what was written, and name what is missing."""

import gzip
from collections.abc import Callable
from io import BytesIO
from pathlib import Path
from typing import Any

import numpy as np
import polars as pl
import pytest
import torch
from numpy.typing import NDArray
from PIL import Image

import flame
from flame.errors import ConfigError
from tests.data.files import idx

COLOUR = np.random.default_rng(0).integers(0, 256, (6, 3, 32, 32), dtype=np.uint8)
GREY = COLOUR[:, :1]
LABELS = np.array([1, 0, 2, 1, 0, 2])


def png(picture: NDArray[np.uint8]) -> bytes:
    """Return the picture as a PNG file, which is lossless."""
    file = BytesIO()
    Image.fromarray(picture.transpose(1, 2, 0).squeeze()).save(file, "png")
    return file.getvalue()


def half_an_idx_file(folder: Path) -> Any:
    (folder / "half").write_bytes(idx(GREY)[:99])
    return flame.data.read_idx(folder / "half")


def fashion(folder: Path) -> Any:
    for part, name in ((GREY[:, 0], "images-idx3"), (LABELS.astype(np.uint8), "labels-idx1")):
        (folder / f"t10k-{name}-ubyte.gz").write_bytes(gzip.compress(idx(part)))
    return flame.data.load_fashion_mnist("test", folder)


def cifar(folder: Path) -> Any:
    records = np.c_[LABELS.astype(np.uint8), COLOUR.reshape(6, -1)]
    for number in range(5):  # the last two batches are empty
        records[2 * number : 2 * number + 2].tofile(folder / f"data_batch_{number + 1}.bin")
    return flame.data.load_cifar10("train", folder)


def excerpt(folder: Path) -> Any:
    files = [png(each) for each in COLOUR]
    content = np.frombuffer(b"".join(files), np.uint8)
    starts = np.cumsum([0, *map(len, files)])
    np.savez(
        folder / "cifar10_jpeg_10000_2000.npz", test_bytes=content, test_off=starts, test_y=LABELS
    )
    return flame.data.load_cifar10_excerpt("test", folder)


def table(write: str, file: str, **how: Any) -> Callable[[Path], Any]:
    def read(folder: Path) -> Any:
        rows = pl.DataFrame(
            {
                "image": [{"bytes": png(each), "path": None} for each in COLOUR],
                "label": [["bird", "cat", "dog"][label] for label in LABELS],
                "writer": [*"abcabc"],
            }
        )
        for number in range(2):
            getattr(rows[3 * number : 3 * number + 3], write)(folder / file.format(number))
        (folder / "cache-1.arrow").write_bytes(b"left by `map` of the datasets library")
        x, y, more = flame.data.read_table(folder, **how)
        assert [*more["writer"]] == [*"abcabc"]
        return x, y

    return read


def pictures(folder: Path) -> Any:
    for number, label in enumerate(LABELS):
        (folder / f"class{label}").mkdir(exist_ok=True)
        (folder / f"class{label}" / f"{number}.png").write_bytes(png(GREY[number]))
    return flame.data.read_folder(folder)


@pytest.mark.parametrize(
    ("read", "x", "y"),
    [
        (fashion, GREY, LABELS),
        (cifar, COLOUR, LABELS),
        (excerpt, COLOUR, LABELS),
        (table("write_parquet", "train-{}.parquet"), COLOUR, LABELS),
        (table("write_ipc", "{}.arrow"), COLOUR, LABELS),
        (table("write_ipc_stream", "data-{}.arrow"), COLOUR, LABELS),
        (pictures, GREY[[1, 4, 0, 3, 2, 5]], np.sort(LABELS)),
    ],
    ids=["idx", "cifar", "excerpt", "parquet", "arrow", "saved-to-disk", "folder"],
)
def test_each_reader_returns_the_written_data(
    read: Callable[[Path], Any], x: NDArray[np.uint8], y: NDArray[Any], tmp_path: Path
) -> None:
    images, labels = read(tmp_path)
    assert images.dtype == np.uint8
    assert np.array_equal(images, x)
    assert labels.dtype == np.int64
    assert np.array_equal(labels, y)


@pytest.mark.parametrize(
    ("read", "message"),
    [
        (lambda at: flame.data.load_fashion_mnist("train", at), "apt-get install dataset-fashion"),
        (lambda at: flame.data.load_cifar10("test", at), "cifar-10-binary.tar.gz"),
        (lambda at: flame.data.load_cifar10_excerpt("test", at), "FLAME_SHARED_DATA"),
        (lambda at: flame.data.read_idx(at / "a"), "there is no"),
        (half_an_idx_file, "isn't a whole idx file"),
        (flame.data.read_folder, "has no folders with pictures"),
        (flame.data.read_table, "no tables"),
        (table("write_parquet", "{}.parquet", image="img"), "did you mean `image`"),
    ],
)
def test_a_missing_file_is_named_with_a_remedy(
    read: Callable[[Path], Any], message: str, tmp_path: Path
) -> None:
    with pytest.raises(ConfigError, match=message):
        read(tmp_path)


@pytest.mark.parametrize(
    ("image", "labels", "message"),
    [
        (png(GREY[0]), [0, None], r"has no `label` in row 2\nhint: take that row out"),
        (
            png(GREY[0]),
            [-1, -1],
            r"the label -1 in `label`, and classes are .*\nhint: take a split",
        ),
        (png(GREY[0]), [0.0, 0.5], r"the label 0.5 in `label`"),
        (
            "cat.png",
            [0, 1],
            r"holds String, not the bytes of pictures\nhint: give another `image=`",
        ),
        (
            png(GREY[0]),
            ["cat", "dig"],
            r"a class `dig`, which .* lacks\nhint: did you mean `dog`",
        ),
    ],
)
def test_invalid_rows_are_refused(
    image: Any, labels: list[Any], message: str, tmp_path: Path
) -> None:
    pl.DataFrame({"image": [image, image], "label": labels}).write_parquet(tmp_path / "a.parquet")
    with pytest.raises(ConfigError, match=message):
        flame.data.read_table(tmp_path, classes=["cat", "dog"])


def test_labels_keep_their_numbers_where_a_class_is_missing(tmp_path: Path) -> None:
    names = ["bird", "cat", "dog"]
    for name in ("dog", "bird", ".cache"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "1.png").write_bytes(png(GREY[0]))
        (tmp_path / name / ".DS_Store").write_text("left by a file browser")
    assert flame.data.read_folder(tmp_path, classes=names)[1].tolist() == [0, 2]
    rows = pl.DataFrame({"image": [png(GREY[0])] * 2, "label": ["dog", "bird"]})
    rows.write_parquet(tmp_path / "a.parquet")
    rows.with_columns(label=pl.Series([2.0, 0.0])).write_parquet(tmp_path / "b.parquet")
    assert flame.data.read_table(tmp_path / "a.parquet", classes=names)[1].tolist() == [2, 0]
    assert flame.data.read_table(tmp_path / "b.parquet")[1].tolist() == [2, 0]


def test_images_of_different_sizes_need_a_target_size(tmp_path: Path) -> None:
    for name, size in (("a", 8), ("b", 9)):
        (tmp_path / name).mkdir()
        (tmp_path / name / "1.png").write_bytes(png(COLOUR[0, :, :size]))
    with pytest.raises(ConfigError, match=r"\(8, 32\) and \(9, 32\)\nhint: .*`size=\(32, 32\)`"):
        flame.data.read_folder(tmp_path)
    assert flame.data.read_folder(tmp_path, size=(4, 5))[0].shape == (2, 3, 4, 5)


def test_a_file_that_is_not_an_image_is_named(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    (tmp_path / "a" / "scan.dcm").write_text("no picture")
    with pytest.raises(ConfigError, match=r"scan.dcm` can't be read"):
        flame.data.read_folder(tmp_path)


def test_crops_and_flips_are_windows_of_the_padded_picture() -> None:
    x = torch.from_numpy(COLOUR[:, :, :8, :8])
    torch.manual_seed(1)
    changed = flame.data.crop_and_flip(x, padding=2)
    edged = torch.nn.functional.pad(x, [2] * 4)
    for picture, whole in zip(changed, edged, strict=True):
        windows = [
            window
            for top in range(5)
            for left in range(5)
            for cut in [whole[:, top : top + 8, left : left + 8]]
            for window in (cut, cut.flip(2))
        ]
        assert sum(torch.equal(picture, window) for window in windows) == 1
    torch.manual_seed(1)
    assert torch.equal(flame.data.crop_and_flip(x, padding=2), changed)
    assert not torch.equal(flame.data.crop_and_flip(x, padding=2), changed)


def test_half_of_the_images_are_mirrored_and_each_is_shifted_independently() -> None:
    """Of 1 0 0 0 0 in one row, with black around it."""
    x = torch.zeros(4000, 1, 1, 5)
    x[..., 0] = 1
    torch.manual_seed(1)
    mirrored = flame.data.crop_and_flip(x, padding=0)[:, 0, 0, 4]
    assert mirrored.mean().item() == pytest.approx(0.5, abs=0.03)
    moved = flame.data.crop_and_flip(x, padding=1)
    assert moved.sum().item() / 4000 == pytest.approx((1 / 3) * (2 / 3), abs=0.03)
