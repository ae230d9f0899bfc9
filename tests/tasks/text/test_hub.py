"""Data sets of the Hugging Face hub: which splits are used, with the real library."""

import sys

import pytest
from datasets import ClassLabel, Dataset

from flame.config import ConfigError
from flame.data.corpora.text_tables import from_splits
from flame.data.hub_tables import load_splits


def split(names=None, **columns):
    made = Dataset.from_dict(columns)
    return made.cast_column("label", ClassLabel(names=names)) if names else made


TRAIN = {"text": ["a b", " ", "c", "d"], "label": [1, 0, 0, 1]}


def test_classes_have_the_names_of_the_data_set():
    got = from_splits(
        "x",
        {
            "train": split(["neg", "pos"], **TRAIN),
            "test": split(["neg", "pos"], text=["e"], label=[0]),
        },
        "text",
        "label",
    )
    assert (got.texts, got.vocab, got.labels.tolist()) == (
        ["a b", "c", "d", "e"],
        ("neg", "pos"),
        [1, 0, 1, 0],
    )
    assert (got.train.tolist(), got.test.tolist()) == ([0, 1, 2], [3])


def test_without_class_names_or_test_split_values_and_validation_are_used():
    lines: list[str] = []
    got = from_splits(
        "x",
        {"train": split(**TRAIN), "validation": split(text=["e"], label=[0])},
        "text",
        "label",
        lines.append,
    )
    assert (got.vocab, got.test.tolist()) == (("0", "1"), [3])
    assert lines == [
        "x (split train): 3 rows, 1 without a text",
        "x (split validation): 1 rows",
    ]


@pytest.mark.parametrize("names", [None, ["neg", "pos"]])
def test_a_test_split_with_hidden_labels_is_ignored(names):
    lines: list[str] = []
    got = from_splits(
        "x",
        {
            "train": split(names, text=["a", "b", "c"], label=[0, 1, None]),
            "test": split(names, text=["d", "e"], label=[-1, -1]),
            "validation": split(names, text=["f", "g"], label=[1, 0]),
        },
        "text",
        "label",
        lines.append,
    )
    assert (got.vocab, got.texts) == (tuple(names or "01"), ["a", "b", "f", "g"])
    assert lines[0] == "x (split train): 1 of 3 rows have no label, and are left out"
    assert "x (split test): 2 of 2 rows have no label, and are left out" in lines


def test_with_only_a_train_split_a_tenth_is_for_testing():
    rows = {"text": [f"t{i}" for i in range(20)], "label": [0, 1] * 10}
    assert len(from_splits("x", {"train": split(**rows)}, "text", "label").test) == 2


@pytest.mark.parametrize(
    ("splits", "message"),
    [
        ({"test": split(**TRAIN)}, "`x` has no split `train`, only test"),
        (
            {"train": split(txt=["a"], label=[0])},
            (
                r"`x` \(split `train`\) has no column `text`\nhint: did you mean `txt`\?"
                r" `--text-col` is one of"
            ),
        ),
        (
            {"train": split(text=["a"], y=[0])},
            r"has no column `label`\nhint: `--label-col` is one of text, y",
        ),
        (
            {"train": split(text=["a", "b"], label=[-1, None])},
            r"`x` \(split `train`\) has no labels\nhint: choose",
        ),
    ],
)
def test_a_missing_split_or_column_is_named(splits, message):
    with pytest.raises(ConfigError, match=message):
        from_splits("x", splits, "text", "label")


def test_without_the_library_the_extra_to_install_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "datasets", None)
    with pytest.raises(
        ConfigError,
        match=r"`datasets` library isn't installed\nhint: run `pip install datasets`",
    ):
        load_splits("x")


def test_errors_of_the_library_are_shown(tmp_path):
    with pytest.raises(ConfigError, match=r"can't be loaded: .*data files.*\nhint: check the name"):
        load_splits(str(tmp_path))


@pytest.mark.slow
def test_the_library_reads_a_local_file(tmp_path, monkeypatch):
    monkeypatch.setattr("datasets.config.HF_DATASETS_CACHE", tmp_path / "cache")
    monkeypatch.setattr("datasets.config.HF_UPDATE_DOWNLOAD_COUNTS", False)
    (tmp_path / "set").mkdir()
    (tmp_path / "set" / "train.csv").write_text("text,label\none,a\ntwo,b\n")
    (tmp_path / "set" / "test.csv").write_text("text,label\nthree,b\n")
    got = from_splits("set", load_splits(str(tmp_path / "set")), "text", "label")
    assert (got.texts, got.vocab, got.test.tolist()) == (["one", "two", "three"], ("a", "b"), [2])
