"""Folders and records in the forms in which data sets are published."""

from itertools import product

import numpy as np
import polars as pl
import pytest
from PIL import Image

import flame
from flame.data.corpora.corpus import Corpus
from flame.data.corpora.text_tables import from_files
from flame.data.tables import read_columns
from flame.errors import ConfigError
from flame.runtime.compute.learner_setup import open_learner
from flame.system.warning import Refusal, ScoreCaveat


def write(folder, **labels_of):
    for name, labels in labels_of.items():
        texts = {"text": [f"{name} {row}" for row in range(len(labels or "abc"))]}
        frame = pl.DataFrame(texts | ({"label": labels} if labels else {}))
        frame.write_csv(folder / f"{name}.tsv", separator="\t")


@pytest.mark.parametrize("hidden", [None, [-1] * 3, [None] * 3])
def test_without_test_labels_the_validation_file_is_scored(tmp_path, hidden):
    write(tmp_path, train=[0, 1] * 4, dev=[0, 1], dev_ids=None, test=hidden)
    from_files(tmp_path, "text", "label").write(tmp_path / "stored")
    corpus = Corpus.read(tmp_path / "stored")
    assert [corpus.texts[row] for row in corpus.test] == ["dev 0", "dev 1"]
    [doubt] = corpus.doubts()
    assert isinstance(doubt, ScoreCaveat)
    assert doubt.what.startswith("scores are of the validation rows")


def test_joined_test_sets_and_a_class_of_missing_labels_are_named(tmp_path):
    write(tmp_path, train=[0, 1] * 4 + [-1], dev_matched=[0, 1], dev_mismatched=[0, 1])
    joined, missing = map(str, from_files(tmp_path, "text", "label").doubts())
    assert "dev_mismatched.tsv` are scored as one test set" in joined
    assert missing.startswith("`-1` is a class, with 1 of 13 rows")


def test_shards_and_a_scale_of_sentiments_get_no_warning(tmp_path):
    write(tmp_path, train=[-1, 0, 1] * 3, test_0=[0, 1], test_1=[-1, 1])
    assert not [*from_files(tmp_path, "text", "label").doubts()]


@pytest.mark.parametrize("kind", ["ndjson", "parquet"])
def test_dotted_names_reach_into_records(tmp_path, kind):
    row = {"a": {"Some Key": "x", "all": [{"n": 1}, {"n": 2}], "b": "inner"}, "a.b": "outer"}
    getattr(pl.DataFrame([row]), f"write_{kind}")(file := tmp_path / f"rows.{kind}")
    expected = {"a.some_key": "x", "a.all.n": [1, 2], "a.all.1.n": 2, "a.b": "outer"}
    table = read_columns(file, [*expected])
    assert {name: table.values(name)[0] for name in expected} == expected
    with pytest.raises(ConfigError, match=r"no column `a\.all\.m`"):
        read_columns(file, ["a.all.m"])


@pytest.mark.parametrize(
    ("tops", "tested", "split", "kinds"),
    [
        ("ab", "testing", None, []),
        ("ab", "test_images", None, [Refusal]),
        ("ab", "test_images", "folder_2", []),
        (["train", "test"], "testing", None, [ScoreCaveat]),
    ],
)
def test_images_in_a_test_folder_are_trained_on_only_beside_another_test_set(
    tmp_path, monkeypatch, tops, tested, split, kinds
):
    monkeypatch.setenv("FLAME_DATA", str(tmp_path / "cache"))
    draw = np.random.default_rng(0)
    for parts in product(tops, ["Train", "crossval", tested], ["cup", "hat"]):
        (folder := tmp_path.joinpath("set", *parts)).mkdir(parents=True)
        Image.fromarray(draw.integers(0, 255, (16, 16, 3), "u1")).save(folder / "0.png")
    task = {"type": "images", "data": str(tmp_path / "set"), "label": "folder_3", "split": split}
    alone = {"clients": 1, "buffer_size": 1, "concurrency": 1, "stop": {"rounds": 1}}
    said = open_learner(flame.Condition(task=task, baseline="fedavg", **alone)).task.warnings()
    assert [type(each) for each in said if "`task.split: folder_2`" in str(each)] == kinds
