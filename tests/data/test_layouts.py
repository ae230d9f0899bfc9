"""Which files of a folder are trained and tested on, and what is said of the others."""

import gzip
import json
from pathlib import Path

import pytest

from flame.data import read_columns, read_leaf
from flame.data.corpora.text_tables import from_files
from flame.data.tables import train_and_test_files
from flame.errors import ConfigError
from tests.data.files import write

LOGS = ("outputs/", "training_logs/", "eval/")


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def folder_of(names):
    """Each row begins with the name of its file."""
    for name in names.split():
        rows = [{"t": f"{name} {n}", "l": "ab"[n % 2]} for n in range(20)]
        text = "\n".join(map(json.dumps, [{"loss": 1}] if name.startswith(LOGS) else rows))
        write(Path("set", name), gzip.compress(text.encode()) if name.endswith(".gz") else text)
    return Path("set")


def files_in(texts):
    return " ".join(sorted({text.split()[0] for text in texts}))


def used(names, **options):
    """Return the files of the training rows, those of the test rows, and the caveats."""
    corpus = from_files(folder_of(names), "t", "l", **options)
    train, test = ([corpus.texts[row] for row in rows] for rows in (corpus.train, corpus.test))
    return files_in(train), files_in(test), corpus.caveats


@pytest.mark.parametrize(
    ("train", "test", "others"),
    [
        ("train/a.jsonl train/b.jsonl", "test.jsonl", ""),
        ("training/a.jsonl", "dev.jsonl", "outputs/a.jsonl"),
        ("train/a.jsonl", "test.jsonl", "validation.jsonl"),
        ("train/a.jsonl", "test/a.jsonl", "validation.jsonl"),
        ("test.jsonl", "test.jsonl", "outputs/a.jsonl .old/a.jsonl"),
        ("train.jsonl", "train.jsonl", "eval/a.jsonl"),
    ],
)
def test_training_data_win_over_held_out_files_and_logs_do_not(train, test, others, caplog):
    assert used(f"{train} {test} {others}") == (train, test, [])
    assert not caplog.text


@pytest.mark.parametrize("other", ["sites/a.jsonl", "train/north/a.jsonl", "validation/a.jsonl"])
def test_training_on_a_held_out_file_beside_other_data_is_a_caveat(other):
    train, _, (caveat,) = used(f"test.jsonl {other}")
    assert train == "test.jsonl"
    assert f"`{Path('set', other.partition('/')[0])}` is passed over" in caveat


@pytest.mark.parametrize(
    ("train", "other", "named"),
    [
        ("train.jsonl", "test/a.jsonl", "test"),
        ("all.jsonl", "train/a.jsonl", "train"),
        ("site1.jsonl site2.jsonl", "site1.jsonl.gz", "site1.jsonl.gz"),
        ("train.jsonl", "predictions.json", "predictions.json"),
    ],
)
def test_other_data_that_are_passed_over_are_logged(train, other, named, caplog):
    trained, _, caveats = used(f"{train} {other}")
    assert (trained, caveats) == (train, [])
    assert files_in(read_columns("set").values("t")) == train
    first, second = caplog.messages
    assert first == second
    assert first.startswith(f"`{Path('set', named)}` is passed over")


@pytest.mark.parametrize(
    ("train", "test", "others"),
    [
        ("train.jsonl", "validate.jsonl", ""),
        ("train.jsonl", "HeldOut_site.jsonl", ""),
        ("train.jsonl", "hold-out.jsonl.gz", ""),
        ("train_val.jsonl", "test-dev.jsonl", ""),
        ("train.jsonl.gz", "held_out_site.jsonl", ""),
        ("train/a.jsonl", "validate.jsonl", ""),
        ("train.jsonl", "test.jsonl", "held_out.jsonl"),
        ("train.jsonl", "valid.jsonl", "held_out.jsonl eval_dev.jsonl"),
        ("train.jsonl", "train.jsonl", "validate_log.jsonl.gz eval_dev.json"),
        ("held_out_site.jsonl north.jsonl", "test.jsonl", ""),
        ("held_out.jsonl", "held_out.jsonl", ""),
    ],
)
def test_a_hinted_name_is_for_validation_only_beside_a_file_for_training(train, test, others):
    assert used(f"{train} {test} {others}") == (train, test, [])


@pytest.mark.parametrize("path", ["set", "set/*.jsonl"])
def test_a_reader_gives_hinted_files_as_validation_or_as_a_split_of_their_own(path):
    def read(split):
        return files_in(read_columns(path, split=split).values("t"))

    folder_of("train.jsonl test.jsonl held_out.jsonl")
    assert [*map(read, ("train", "validation"))] == ["train.jsonl", "held_out.jsonl"]
    folder_of("dev.jsonl")
    assert [*map(read, ("validation", "held_out"))] == ["dev.jsonl", "held_out.jsonl"]
    assert read("all") == "dev.jsonl held_out.jsonl test.jsonl train.jsonl"


def test_an_unnamed_file_beside_one_for_training_is_trained_on_and_logged(caplog):
    assert used("train.jsonl threshold_out.jsonl")[0] == "threshold_out.jsonl train.jsonl"
    assert read_columns("set", split="train").size == 40
    first, second = caplog.messages
    assert first == second
    assert first.startswith(f"`{Path('set', 'threshold_out.jsonl')}` is trained on too")


def test_a_folder_for_training_without_the_columns_is_only_logged(caplog):
    assert used("dev_1.jsonl training_logs/a.jsonl") == ("dev_1.jsonl", "dev_1.jsonl", [])
    assert "training_logs` is passed over" in caplog.text


def test_what_is_given_by_name_is_used_without_a_word(caplog):
    assert used("train.jsonl test/a.jsonl", test=Path("set/test"))[1] == "test/a.jsonl"
    assert read_columns(folder_of("test.jsonl train/a.jsonl") / "test.jsonl").size == 20
    assert not caplog.text


@pytest.mark.parametrize("train", ["train/a.jsonl", "train_shards/a.jsonl"])
def test_a_reader_gives_each_split_and_only_logs_what_it_passes_over(train, caplog):
    folder = folder_of(f"{train} test.jsonl")

    def read(split):
        return files_in(read_columns(folder, split=split).values("t"))

    assert [*map(read, ("train", "test", "all"))] == [train, "test.jsonl", f"test.jsonl {train}"]
    assert not caplog.text
    assert read(None) == "test.jsonl"
    assert f"`{Path('set', train).parent}` is passed over" in caplog.text


def test_no_reader_takes_logs_for_the_training_split(caplog):
    def leaf(*labels):
        data = {"u": {"x": [[1.0]] * len(labels), "y": labels}}
        return json.dumps({"users": ["u"], "num_samples": [len(labels)], "user_data": data})

    folder = folder_of("training_logs/a.jsonl")
    write(folder / "test.json", leaf("owl", "yak"))
    for split in (None, "test", "all"):
        assert [*read_leaf(folder, split=split)[1]] == [0, 1]
    with pytest.raises(ConfigError, match="no split `train`"):
        read_columns(folder, split="train")
    write(folder / "train/a.json", leaf("elk", "owl", "yak"))
    assert [*read_leaf(folder, split="test")[1]] == [1, 2]
    read_leaf(folder, ["elk", "owl", "yak"])
    assert f"`{folder / 'train'}` is passed over" in caplog.text


def test_training_data_may_lack_a_column_of_the_test_file():
    folder = folder_of("test.jsonl")
    write(train := folder / "training/a.jsonl", '{"T": "a"}')
    assert train_and_test_files(folder, None, print, {}, None) == ([train], [folder / "test.jsonl"])
