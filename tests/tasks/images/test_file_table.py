"""The labels, splits and owners that the levels of folders and the metadata give."""

import tracemalloc
from itertools import product
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from flame.cli.screens.partitions import show_run_set
from flame.data.images.decoded_cache import ImageRequest
from flame.data.pictures import decode
from tests.refusals import assert_refused
from tests.tasks.images.files import png, write_parquet


def write(*names):
    """Each image has its place among the names as its grey."""
    for number, name in enumerate(names):
        Path("set", name).parent.mkdir(parents=True, exist_ok=True)
        Path("set", name).write_bytes(png(np.full((1, 2, 2), number, np.uint8)))


def tree(*levels):
    return ["/".join(parts) for parts in product(*map(str.split, levels))]


def metadata(*lines, name="metadata.csv"):
    Path("set", name).write_text("\n".join(lines))


def read(**settings):
    """Return the class of each grey by split, and the doubts."""
    images = ImageRequest("set", **settings).load()
    splits = {
        name: {int(images.pixels[row].max()): images.classes[images.labels[row]] for row in rows}
        for name, rows in images.splits.items()
    }
    return splits, "\n".join(images.doubts)


FOUR = {"train": {0: "cat", 1: "dog"}, "test": {2: "cat", 3: "dog"}}


def test_of_several_levels_the_first_is_the_class_until_one_is_chosen():
    write(*tree("art photo", "train test", "cat dog", "1.png"))
    splits, said = read()
    assert splits["test"] == {2: "art", 3: "art", 6: "photo", 7: "photo"}
    assert all(part in said for part in ("art, photo", "`folder_3` (cat, dog)", "`task.label`"))
    assert read(label="folder_1") == (splits, "")
    splits, said = read(label="folder_3")
    assert (splits["test"], said) == ({2: "cat", 3: "dog", 6: "cat", 7: "dog"}, "")
    assert_refused(lambda: read(label="kind"), "folder_1, folder_2, folder_3")


def test_the_class_may_lie_at_another_depth_in_each_split():
    write("train/a/cat/1.png", "train/b/dog/1.png", "test/cat/1.png", "test/dog/1.png")
    assert read(label="folder") == (FOUR, "")


@pytest.mark.parametrize("is_sorted", [True, False])
def test_the_download_of_tiny_imagenet(is_sorted):
    val = tree("val", "cat dog", "1.png") if is_sorted else tree("val/images", "1.png 2.png")
    write(*tree("train", "cat dog", "images/1.png"), *val, "test/images/1.png")
    Path("set/train/cat/cat_boxes.txt").write_text("1.png 0 0 1 1")
    splits, said = read()
    assert (splits == FOUR, "the split `val`" not in said) == (is_sorted, is_sorted)
    assert "the split `test` of `set` is left out" in said


@pytest.mark.slow
@pytest.mark.parametrize("separator", ",;\t")
def test_metadata_above_the_splits_give_the_labels(separator):
    write(*(files := tree("train test", "site", "1.png 2.png")))
    rows = [("File Name", "Label"), *zip(files, ["cat", "dog"] * 2, strict=True)]
    metadata(*(separator.join(row).replace("/", "\\") for row in rows))
    assert read() == read(label="label") == (FOUR, "")


@pytest.mark.parametrize("text", ["kind,legs\ncat,4", "file_name,label\n1.png,cat"])
def test_metadata_that_list_no_files_leave_the_classes_to_the_folders(text):
    write(*tree("train test", "cat dog", "1.png"))
    metadata(text)
    splits, said = read()
    assert splits == FOUR
    assert "metadata.csv" in said


def test_each_split_may_have_its_own_metadata():
    write(*tree("train test", "1.png 2.png"), "train/unlisted.png")
    rows = (
        '{"x_file_name": "1.png", "y": "cat", "box": [1]}',
        '{"x_file_name": "2.png", "y": "dog"}',
    )
    for split in FOUR:
        metadata(*rows, name=f"{split}/metadata.jsonl")
    assert read() == read(image="x") == (FOUR, "1 images of `set` have no label, and are left out")


def test_a_column_gives_the_splits():
    write("0.png", "1.png", "2.png", "3.png")
    rows = ["cat,train,test", "dog,train,test", "cat,test,train", "dog,test,train"]
    metadata("path,label,fold,other", *(f"{n}.png,{row}" for n, row in enumerate(rows)))
    assert_refused(read, "`task.image` to one of path")
    splits, said = read(image="path")
    assert splits == FOUR
    assert "`task.split` may also be other" in said
    assert read(image="path", split="other") == ({"train": FOUR["test"], "test": FOUR["train"]}, "")


@pytest.mark.slow
def test_a_column_of_a_parquet_file_gives_the_splits(tmp_path, monkeypatch):
    monkeypatch.setattr("datasets.config.HF_DATASETS_CACHE", tmp_path / "datasets")
    monkeypatch.setattr("datasets.config.HF_UPDATE_DOWNLOAD_COUNTS", False)
    x, splits = np.arange(4, dtype="u1").reshape(4, 1, 1, 1), ["train", "train", "test", "test"]
    write_parquet(Path("set"), "train", "image", x, label=["cat", "dog"] * 2, fold=splits)
    assert read() == (FOUR, "")


def test_values_stay_as_they_are_typed_and_doubtful_ones_are_named():
    write("0.png", "1.png", "2.png", "3.png")
    rows = ["None,1.1,0", "Mild,1.10,0", "mild,1.1,1", "NA,1.1,1"]
    metadata("file_name,label,site,split", *(f"{n}.png,{row}" for n, row in enumerate(rows)))
    images = ImageRequest("set").load()
    assert images.classes == ["Mild", "None", "mild"]
    assert images.columns["site"].to_list() == ["1.1", "1.10", "1.1"]
    for part in ("`Mild` and `mild`", "`split` of `set` isn't used", "1 images of `set` have no"):
        assert part in read()[1]


@pytest.mark.parametrize(("classes", "is_said"), [("-1 0 1", True), ("-1 1", False)])
def test_minus_one_is_a_doubtful_class_beside_several_others(classes, is_said):
    write(*tree(classes, "1.png 2.png"))
    assert ("`-1` is a class" in read()[1]) == is_said


@pytest.mark.slow
def test_data_show_names_the_classes_and_the_doubts(capsys):
    write(*tree("art photo", "cat dog", "1.png 2.png 3.png"))
    two = ["clients=2", "buffer_size=2", "concurrency=2", "partition=uniform"]
    show_run_set("images-smoke", ["task={type: images, data: set, size: 16}", *two], None)
    shown = capsys.readouterr().err
    assert "photo" in next(line for line in shown.splitlines() if "samples" in line)
    assert "warning: the classes of `set` are taken to be `folder_1`" in shown


@pytest.mark.parametrize(
    ("row", "cause"),
    [
        ("", "has no rows"),
        ("../0.png,a", "line 2"),
        ("0.png,a\n9.png,b", "9.png"),
        ("0.png,", "label"),
    ],
)
def test_wrong_metadata_are_refused(row, cause):
    write("0.png")
    metadata("file_name,label", row)
    assert_refused(read, cause)


@pytest.mark.parametrize(("brightest", "is_said"), [(4095, True), (60000, False)])
def test_scans_that_use_few_of_their_sixteen_bits_are_pointed_out(brightest, is_said):
    write(*(files := tree("a b", "1.png")))
    for file, value in zip(files, (brightest, 900), strict=True):
        Image.fromarray(np.full((2, 2), value, np.uint16)).save(Path("set", file))
    assert ("only 17 of 256 grey levels" in read()[1]) == is_said


@pytest.mark.slow
def test_decoding_holds_the_pixels_once():
    pixels = np.random.default_rng(0).integers(256, size=(200, 3, 64, 64), dtype="u1")
    decode(pixels[:1])
    tracemalloc.start()
    decoded = decode(iter(pixels))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert np.array_equal(decoded, pixels)
    assert peak < 1.3 * pixels.nbytes
