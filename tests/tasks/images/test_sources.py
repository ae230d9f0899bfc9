"""Which images and labels are found in folders, and in data sets of a hub on this machine."""

import shutil
from pathlib import Path
from unittest.mock import patch

import numpy as np
import polars as pl
import pytest

import flame
from flame.data.images.column_choice import splits_in
from flame.data.images.decoded_cache import ImageRequest
from flame.data.images.sources import find_source
from flame.errors import ConfigError
from flame.runtime.compute.learner_setup import open_learner
from flame.system.warning import Refusal
from tests.refusals import assert_refused
from tests.store.other_code import edited_flame
from tests.tasks.hub import serving
from tests.tasks.images.files import png, write_folders, write_parquet

READER = "flame/data/pictures.py"
TEN = [f"class {9 - number}" for number in range(10)]  # not in sorted order


def opened(data, clients=2, partition="uniform", **task):
    sizes = dict.fromkeys(("clients", "buffer_size", "concurrency"), clients)
    task = {"type": "images", "data": data, **task}
    fields = {"partition": partition, "method": "local_sgd", "stop": {"rounds": 1}}
    return open_learner(flame.Condition(task=task, **sizes, **fields)).task


def assert_split(images, split, x, y):
    rows = images.splits[split]
    assert np.array_equal(images.pixels[rows], x)
    assert np.array_equal(images.labels[rows], y)


# ---- folders


def test_folders_of_splits_and_classes(digits):
    train, test = write_folders(Path("set"), {"train": digits["train"], "val": digits["test"]})
    images = ImageRequest("set").load()
    assert_split(images, "train", *train)
    assert_split(images, "test", *test)
    assert (images.origin, images.doubts) == ("`set`, tested on `val`", [])
    assert images.mean == pytest.approx([train[0].numpy().mean() / 255], abs=5e-5)
    assert images.std == pytest.approx([train[0].numpy().std() / 255], abs=5e-5)


@pytest.mark.slow
def test_a_test_file_that_the_library_passes_over_is_logged(digits, caplog):
    for split, (x, y) in digits.items():
        write_parquet(Path("set"), split, "image", x, label=y)
    Path("set/data/test-00000-of-00001.parquet").rename("set/test.parquet")
    Path("set/data").rename("set/train")
    assert "a random tenth" in ImageRequest("set").load().origin
    assert "test.parquet` is passed over" in caplog.text


def test_a_test_split_that_lacks_a_class_keeps_the_numbers(digits):
    write_folders(Path("set"), digits)
    shutil.rmtree("set/test/0")
    shutil.rmtree("set/train/9")
    images = ImageRequest("set").load()
    assert {*images.labels[images.splits["test"]]} == {*range(1, 10)}
    assert "such as `9`, have test images but no training images" in images.doubts[0]


def test_a_class_or_a_file_called_train_or_test_is_no_split(digits):
    write_folders(Path(), {"vehicles": digits["train"]})
    Path("vehicles/0").rename("vehicles/train")
    next(Path("vehicles/1").iterdir()).rename("vehicles/1/test_1.png")
    images = ImageRequest("vehicles").load()
    assert images.classes == [*"123456789", "train"]
    assert [len(images.splits[each]) for each in ("train", "test")] == [36, 4]
    assert images.origin.endswith("tested on a random tenth")


def test_what_is_left_out_or_in_both_splits_is_pointed_out(digits):
    write_folders(Path("set"), {"train": digits["train"], "test": digits["train"]})
    Path("set/train/loose.png").write_bytes(png(digits["train"][0][0]))
    Path("set/licence.txt").touch()
    loose, leak = opened("set").warnings()
    assert loose.startswith("`set/train/loose.png` is left out")
    assert leak.what.startswith("40 of the 40 test images of `set` are also training images")
    assert not isinstance(leak, Refusal)  # it scores the whole training set
    shutil.rmtree("set/test/0")
    for _ in ("decoded", "cached"):
        assert isinstance(opened("set").warnings()[1], Refusal)


@pytest.mark.parametrize(
    ("values", "is_used"),
    [(["train", "test", "extra"], True), (["train_station", "test_site", "park"], False)],
)
def test_the_one_column_that_names_splits_is_used_beside_other_values(values, is_used):
    table = pl.DataFrame({"part": values * 2, "site": [*"abcabc"]})
    assert (splits_in("set", table, None, print) is not None) == is_used


@pytest.mark.slow
def test_a_folder_is_decoded_again_only_if_it_has_changed(digits, monkeypatch):
    write_folders(Path("data"), digits)  # the folder in which flame keeps the decoded ones
    request = ImageRequest("data")
    first = request.load()
    assert request.stored().digest == first.digest
    next(Path("data/train/3").iterdir()).rename("data/train/4/moved.png")
    assert request.stored() is None
    assert np.bincount(request.load().labels)[3:5].tolist() == [5, 7]
    (pixels,) = Path("data/.decoded").glob("*/pixels.npy")
    pixels.write_bytes(pixels.read_bytes()[:500])
    assert len(request.load().pixels) == 60


@pytest.mark.slow
def test_images_are_decoded_again_after_an_edit_of_their_reader(digits):
    write_folders(Path("set"), digits)
    request, black = ImageRequest("set"), np.zeros((60, 1, 8, 8), np.uint8)
    with edited_flame(READER), patch("flame.data.images.decoded_cache.decode", return_value=black):
        assert not request.load().pixels.any()
    assert request.load().pixels.any()
    with edited_flame():  # a policy
        assert request.stored().pixels.any()


@pytest.mark.slow
@pytest.mark.parametrize("is_of_release", [False, True])
def test_images_of_other_code_serve_with_a_warning_if_their_source_is_gone(is_of_release):
    with edited_flame(READER):
        older = ImageRequest("digits").load()
    if is_of_release:
        (folder,) = Path("data/.decoded").iterdir()
        folder.rename(folder.with_name("digits-3ad21c2c9885"))  # as 0.7 named it
    with patch(
        "flame.data.images.decoded_cache.find_source", side_effect=ConfigError("offline", "")
    ):
        served = ImageRequest("digits").load()
        with pytest.raises(ConfigError, match="offline"):
            ImageRequest("digits", size=4).load()
    assert served.digest == older.digest
    assert "other code than today's, and can't be decoded again: offline" in served.doubts[-1]
    assert ImageRequest("digits").load().doubts == older.doubts


def test_decoded_images_do_not_change_how_their_folder_is_read(digits):
    write_folders(Path("data"), digits)
    before = find_source("data", None, None).origin
    ImageRequest("data").load()
    assert find_source("data", None, None).origin == before


def test_mixed_sizes_need_a_size(digits):
    write_folders(Path("set"), digits)
    Path("set/test/1/large.png").write_bytes(png(np.full((3, 30, 20), [[[9]], [[7]], [[5]]], "u1")))
    assert_refused(lambda: opened("set"), "large.png", "`task.size`")
    assert opened("set", size=18).data.images.pixels.shape == (61, 3, 18, 18)


def test_mistakes_are_refused_with_a_remedy(digits):
    write_folders(Path(), {"flat": (digits["train"][0][:2], np.arange(2))})
    Path("flat/0").rename("flat/train")
    Path("flat/1").rename("flat/test")
    write_folders(Path("one"), {"train": (digits["train"][0], np.zeros(40, int))})
    assert_refused(lambda: opened("cifar1000"), "did you mean `cifar100`", "tiny-imagenet")
    assert_refused(lambda: opened("./absent"), "neither a folder")
    assert_refused(lambda: opened("flat"), "have no class")
    assert_refused(lambda: opened("one"), "1 different labels")
    assert_refused(lambda: opened("digits", label="writer"), "no columns")
    assert_refused(lambda: opened("digits", model="resnet81"), "did you mean `resnet18`")
    assert_refused(lambda: opened("digits", size=8), "`task.size: 16`")
    assert_refused(lambda: opened("digits", norm="group"), "`norm` has no effect")
    assert_refused(lambda: opened("digits", trainable="lora"), "`trainable` has no effect")
    assert_refused(lambda: opened("digits", clients=1501), "`digits` can't be split")


@pytest.mark.slow
def test_a_folder_with_a_usual_name_needs_its_path(digits):
    write_folders(Path("Digits"), digits)
    assert "for your folder, write `./Digits`" in opened("Digits").warnings()[0]
    assert sum(opened("./Digits").facts.samples.values()) == 40


def test_usual_spellings_are_one_task():
    spelled = flame.Images(data="CIFAR-100", model="ResNet-18")
    assert spelled == flame.Images(data="cifar100", model="resnet18")


# ---- the hub


@pytest.fixture
def hub(tmp_path, monkeypatch):
    with serving(tmp_path, monkeypatch) as server:
        changes = {
            "HF_ENDPOINT": server.address,
            "HUB_DATASETS_URL": server.address + "/datasets/{repo_id}/resolve/{revision}/{path}",
            "HF_DATASETS_CACHE": tmp_path / "datasets",
            "HF_HUB_OFFLINE": False,
            # Both would ask other hosts.
            "HF_UPDATE_DOWNLOAD_COUNTS": False,
            "USE_PARQUET_EXPORT": False,
        }
        for name, value in changes.items():
            monkeypatch.setattr(f"datasets.config.{name}", value)
        yield server


def publish_cifar100(folder, digits):
    names = {"fine_label": TEN, "coarse_label": ["low", "high"]}
    for split, (x, y) in digits.items():
        write_parquet(folder, split, "img", x, names, fine_label=y, coarse_label=y // 5)


@pytest.mark.slow
def test_cifar100_has_its_fine_labels_and_is_fetched_once(hub, digits):
    publish_cifar100(hub.root / "uoft-cs/cifar100/main", digits)
    task = opened("cifar100")
    assert_split(task.data.images, "train", *digits["train"])
    assert_split(task.data.images, "test", *digits["test"])
    assert task.data.images.classes == TEN
    assert "from `uoft-cs/cifar100`, tested on `test`" in task.facts.summary
    assert "moves by up to 2 pixels and flips" in task.facts.summary
    assert any(".parquet" in request for request in hub.requests)
    hub.requests.clear()
    assert opened("cifar100").facts.data == task.facts.data
    assert opened("cifar100", model="resnet20").facts.data == task.facts.data
    assert hub.requests == []
    assert opened("cifar100", label="coarse_label").data.images.classes == ["low", "high"]


@pytest.mark.slow
def test_each_writer_of_femnist_is_a_client(hub, digits):
    (x, y), writers = digits["train"], np.repeat(["f0002_01", "f0000_14", "f0001_41"], [20, 8, 12])
    columns = {"writer_id": writers, "hsf_id": [0] * 40, "character": y}
    write_parquet(
        hub.root / "flwrlabs/femnist/main", "train", "image", x, {"character": TEN}, **columns
    )
    by_writer = {"type": "column", "by": "writer_id"}
    task = opened("femnist", 3, by_writer)
    trained, tested = task.data.images.splits["train"], task.data.images.splits["test"]
    assert (sorted([*trained, *tested]), len(tested)) == ([*range(40)], 4)
    for client, writer in zip(task.facts.samples, sorted({*writers}), strict=True):
        rows = task.rows(client)
        assert sorted(trained[rows]) == [row for row in trained if writers[row] == writer]
        assert np.array_equal(task.data.read(rows).x, x[trained[rows]])
        assert np.array_equal(task.labels(rows), y[trained[rows]])
    assert "no augmentation" in task.facts.summary
    hub.requests.clear()
    assert "`clients: 3`" in opened("femnist", 2, by_writer).warnings()[0].remedy
    assert_refused(lambda: opened("femnist", 2, by_writer | {"by": "user"}), "writer_id, hsf_id")
    assert hub.requests == []


@pytest.mark.slow
def test_where_several_columns_fit_flame_asks(hub, digits):
    publish_cifar100(Path("mine"), digits)
    assert_refused(lambda: opened("mine"), "`task.label` to one of fine_label, coarse_label")
    assert_refused(lambda: opened("mine", image="image"), "`task.image` to one of img")
    assert_split(opened("mine", label="fine_label").data.images, "test", *digits["test"])


@pytest.mark.slow
@pytest.mark.parametrize("is_hidden", [False, True])
def test_validation_images_are_tested_on_if_the_test_labels_are_hidden(hub, digits, is_hidden):
    (x, y), folder = digits["test"], hub.root / "lab/set/main"
    splits = {"train": digits["train"], "valid": (x[:8], y[:8]), "test": (x[8:], y[8:])}
    for split, (images, labels) in splits.items():
        written = np.full_like(labels, -1) if is_hidden and split == "test" else labels
        write_parquet(folder, split, "image", images, {"label": TEN}, label=written)
    task = opened("lab/set")
    assert_split(task.data.images, "test", *splits["valid" if is_hidden else "test"])
    validated = [task.labels(rows).tolist() for rows in task.validation_sets()]
    assert validated == ([] if is_hidden else [y[:8].tolist()])


@pytest.mark.slow
def test_a_table_of_files_with_labels_and_owners(hub, digits):
    x, y = digits["train"]
    Path("clinic").mkdir()
    lines = ["file_name,label,site"]
    for row, (image, label) in enumerate(zip(x, y, strict=True)):
        Path(f"clinic/{row}.png").write_bytes(png(image))
        lines.append(f"{row}.png,{label + 1 if row else ''},{'ab'[row % 2]}")
    Path("clinic/metadata.csv").write_text("\n".join(lines))
    task = opened("clinic", partition={"type": "column", "by": "site"})
    assert task.data.images.classes == [*map(str, range(1, 11))]
    assert np.array_equal(task.data.images.pixels, x[1:])
    assert np.array_equal(task.data.images.labels, y[1:])
    assert task.warnings() == ("1 images of `clinic` have no label, and are left out",)


@pytest.mark.slow
def test_each_parquet_file_is_a_client(hub, digits):
    x, y = digits["train"]
    parts = {1: range(8), 2: range(8, 28), 10: range(28, 40)}
    for site, rows in parts.items():
        write_parquet(Path(), "one", "image", x[rows], label=y[rows])
        Path("sites").mkdir(exist_ok=True)
        next(Path("data").glob("one-*")).rename(f"sites/site{site}.parquet")
    task = opened("sites", 3, {"type": "column", "by": "file"})
    for client, rows in zip(task.facts.samples, parts.values(), strict=True):
        own = {image.numpy().tobytes() for image in task.data.read(task.rows(client)).x}
        assert len(rows) - 4 <= len(own)  # a tenth is tested on
        assert own <= {image.tobytes() for image in x[rows]}
