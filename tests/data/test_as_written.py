"""Values of JSON, splits of a folder, owners, and LEAF read as a stream."""

import gzip
import json
import random
import tracemalloc

import numpy as np
import polars as pl
import pytest

import flame
from flame.data import read_columns, read_leaf
from flame.data.corpora.corpus import Corpus
from flame.data.corpora.text_tables import from_files, read_rows
from flame.data.owners import count_owners, number_owners
from flame.errors import ConfigError
from flame.policies.partition import Column, deal
from flame.system.warning import Refusal
from tests.data.files import leaf, write


def lines(path, rows):
    return write(path, "\n".join(map(json.dumps, rows)))


def some_value(draw, depth=2):
    kinds = [4, 2.5, "12", "off", True, None]
    if depth:
        kinds += [[some_value(draw, depth - 1)], {draw.choice("ab"): some_value(draw, depth - 1)}]
    return draw.choice(kinds)


def test_a_value_keeps_its_type_whatever_other_rows_and_files_hold(tmp_path):
    draw = random.Random(0)
    for _ in range(50):
        values = [some_value(draw) for _ in range(4)]
        lines(tmp_path / "a.jsonl", [{"v": value} for value in values[:2]])
        lines(tmp_path / "b.jsonl", [{"v": value} for value in values[2:]])
        assert repr(read_columns(tmp_path, ["v"]).values("v")) == repr(values)


@pytest.mark.parametrize(
    ("values", "kind"),
    [
        ([1, 2.5, None], pl.Float64),
        ([{"a": [1]}, {"a": [2]}], pl.Struct),
        ([12, "off"], pl.Object),
        ([1, True], pl.Object),
        ([{"a": [1]}, {"a": ["x"]}], pl.Object),
        ([{f"key{number}": 1} for number in range(99)], pl.Object),
    ],
)
def test_the_frame_converts_and_pads_no_value(tmp_path, values, kind):
    column = read_columns(lines(tmp_path / "a.jsonl", [{"v": value} for value in values])).frame[
        "v"
    ]
    assert (column.dtype, column.to_list()) == (kind, values)


def test_labels_and_texts_of_mixed_kinds_are_read_as_written(tmp_path):
    rows = [{"t": "a", "l": 1}, {"t": 4, "l": True}, {"t": 2.5, "l": "b"}]
    assert read_rows(lines(tmp_path / "a.jsonl", rows), "t", "l") == [
        ("1", "a"),
        ("true", "4"),
        ("b", "2.5"),
    ]
    with pytest.raises(ConfigError, match="several values in `t` of line 4"):
        read_rows(lines(tmp_path / "a.jsonl", [*rows, {"t": ["a"], "l": 1}]), "t", "l")


@pytest.mark.parametrize(
    ("train", "test"),
    [
        ("train.csv", "test.csv"),
        ("news_Train-00001.csv", "dev.csv"),
        ("latest.csv", "test1.csv"),
        ("train/a.csv", "validation/a.csv"),
    ],
)
def test_a_folder_is_read_as_its_splits(tmp_path, train, test):
    write(tmp_path / train, "t,l\na,x\nb,y\nc,x\n")
    write(tmp_path / test, "t,l\nc,x\nd,y\n")
    corpus = from_files(tmp_path, "t", "l")
    assert [corpus.texts[row] for row in corpus.test] == ["c", "d"]
    assert next(corpus.doubts()).what.startswith("1 of 2 test texts are also in the training rows")
    assert read_columns(tmp_path, split="train").values("t") == ["a", "b", "c"]
    assert read_columns(tmp_path, split="all").size == 5


def test_the_splits_of_a_folder_may_be_of_different_kinds(tmp_path):
    lines(tmp_path / "train.jsonl", [{"t": "a", "l": "x"}, {"t": "b", "l": "y"}])
    write(tmp_path / "train.csv", "t,l\na,x\nb,y\n")  # a copy, which mustn't count twice
    write(tmp_path / "test.csv", "t,l\nc,x\nd,y\n")
    write(tmp_path / "info.json", '{"version": 1}')
    corpus = from_files(tmp_path, "t", "l")
    assert [corpus.texts[row] for row in corpus.test] == ["c", "d"]
    assert sorted(read_columns(tmp_path, split="all").values("t")) == ["a", "b", "c", "d"]


def test_compressed_files_of_a_folder_count_for_splits_without_plain_ones(tmp_path):
    write(tmp_path / "train.csv", "t,l\na,x\nb,y\n")
    (tmp_path / "train.csv.gz").write_bytes(gzip.compress(b"t,l\na,x\nb,y\n"))
    (tmp_path / "meta.jsonl.gz").write_bytes(gzip.compress(b'{"version": 1}\n'))
    (tmp_path / "test.csv.gz").write_bytes(gzip.compress(b"t,l\nc,x\nd,y\n"))
    corpus = from_files(tmp_path, "t", "l")
    assert [corpus.texts[row] for row in corpus.test] == ["c", "d"]
    assert len(corpus.texts) == 4


@pytest.mark.parametrize("held_out", ["testData", "testdata", "newsTestSet", "valset", "holdout"])
def test_a_split_may_be_part_of_a_longer_word(tmp_path, held_out):
    for name in ("trainData", "latest_dataset", held_out):
        lines(tmp_path / f"{name}.jsonl", [{"t": name}])
    assert read_columns(tmp_path, split="train").values("t") == ["latest_dataset", "trainData"]


def test_splits_are_never_joined_without_a_word(tmp_path):
    write(tmp_path / "train.csv", "t,l\na,x\nb,y\n")
    write(tmp_path / "test.csv", "t,l\nc,x\n")
    with pytest.warns(UserWarning, match="all are read as one"):
        assert read_columns(tmp_path).size == 3
    corpus = from_files(tmp_path / "*.csv", "t", "l")
    assert [corpus.texts[row] for row in corpus.test] == ["c"]
    with pytest.raises(ConfigError, match="no split `validation`"):
        read_columns(tmp_path, split="validation")


@pytest.mark.parametrize(
    ("values", "numbers"),
    [
        ([10, 9, -1], [2, 1, 0]),
        (["10", " 9", "-1", "9.0"], [2, 1, 0, 1]),
        (["1.10", "1.1", "10", "2"], [1, 0, 3, 2]),
        (["10", "007", "9", "7"], [3, 0, 2, 1]),
        (["east ", "\u00e9", "east", "e\u0301", "East"], [1, 2, 1, 2, 0]),
    ],
)
def test_owners_follow_one_rule(values, numbers):
    owners = number_owners(np.array(values))
    assert count_owners(np.array(values)) == len(owners.names)
    assert owners.numbers.tolist() == numbers
    labels, count = np.zeros(len(values), int), max(numbers) + 1
    parts = deal(Column(by="who"), labels, count, 1, {"who": np.array(values, object)})
    assert [{numbers[row] for row in part} for part in parts] == [{n} for n in range(count)]


def test_owners_that_look_like_mistakes_are_pointed_out():
    owners = number_owners(np.array(["east", "east", "East.", "n/a", "1", "-1"]))
    assert list(owners.doubts("site")) == [
        "the owner 'East.' in `site` (1 of 6 samples) may be another spelling of 'east'",
        "the owner 'n/a' in `site` (1 of 6 samples) looks like a missing value",
    ]


@pytest.mark.parametrize("x", [[[0.1, 1], [2, 3e-50], [4, 5]], ["a", "é", "c"]])
def test_leaf_is_the_same_as_a_stream_and_as_a_table(tmp_path, x):
    users = {"b": {"y": [1], "x": x[2:]}, "left out": {"x": x[:1], "y": [0]}}
    users["a"] = {"x": x[:2], "y": [0, 2]}
    text = json.dumps({"user_data": users, "users": ["a", "b"], "num_samples": [2, 1]})
    for content in (text, gzip.compress(text.encode("utf-8-sig")), text.encode("utf-16")):
        found, y, more = read_leaf(write(tmp_path / "a.json", content))
        assert found.tolist() == np.array(x, found.dtype).tolist()
        assert found.dtype == (object if isinstance(x[0], str) else np.float32)
        assert (y.tolist(), more["user"].tolist()) == ([0, 2, 1], ["a", "a", "b"])


@pytest.mark.parametrize(
    ("x", "message"),
    [([[1, 2], [3, None]], "lacks a number in sample 2"), ([[1, 2], [3]], "equally many numbers")],
)
def test_a_broken_sample_of_leaf_is_refused(tmp_path, x, message):
    with pytest.raises(ConfigError, match=message):
        read_leaf(leaf(tmp_path / "a.json", user=(x, [0, 1])))


@pytest.mark.slow
def test_leaf_takes_little_more_memory_than_its_arrays(tmp_path):
    x = np.random.default_rng(0).random((1000, 784))
    users = {f"u{at}": (own.tolist(), [0] * len(own)) for at, own in enumerate(np.split(x, 40))}
    path = leaf(tmp_path / "a.json", **users)
    tracemalloc.start()
    found = read_leaf(path)[0]
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert np.array_equal(found, x.astype(np.float32))
    assert peak < 3 * found.nbytes


@pytest.mark.parametrize(
    "setting",
    [{"availability": {"trace": "file", "path": "no.json"}}, {"delays": {"registry": "no.json"}}],
)
def test_a_missing_file_of_devices_is_refused_before_a_run(tmp_path, setting):
    with pytest.raises(ConfigError, match=r"no\.json"):
        flame.run(flame.Condition(task="toy", stop={"rounds": 1}, **setting), runs=tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    ("first", "is_kept"), [([0, 1, 2], False), ([17, 3, 8], False), (["a", "b", "c"], True)]
)
def test_an_untitled_column_of_row_numbers_is_left_out(first, is_kept, tmp_path):
    write(tmp_path / "a.csv", ",age\n" + "".join(f"{each},30\n" for each in first))
    said = []
    assert read_columns(tmp_path / "a.csv", say=said.append).columns[::-1] == [
        "age",
        *["column_1"] * is_kept,
    ]
    assert any("left out" in each for each in said) != is_kept


def labelled_texts(path, numbers, label=None):
    write(path, "t,l\n" + "".join(f"text {n},{label or 'xy'[n % 2]}\n" for n in numbers))


@pytest.mark.parametrize(
    ("trained", "tested", "is_refused"),
    [
        (range(20), range(17, 27), True),
        (range(20), range(18, 28), False),  # a fifth
        (range(20), range(20), False),  # the training set is scored
        ([*range(20), *range(20)], range(10), False),  # such texts recur anywhere
    ],
)
def test_test_texts_that_are_trained_on_are_refused(trained, tested, is_refused, tmp_path):
    labelled_texts(tmp_path / "train.csv", trained)
    labelled_texts(tmp_path / "test.csv", tested)
    (doubt,) = from_files(tmp_path, "t", "l").doubts()
    assert isinstance(doubt, Refusal) == is_refused


def test_a_pooled_file_beside_its_parts_is_refused(tmp_path):
    for name, numbers in {"north": range(50), "south": range(50, 100), "all": range(100)}.items():
        labelled_texts(tmp_path / f"{name}.csv", numbers)
    assert isinstance(next(from_files(tmp_path, "t", "l").doubts()), Refusal)


def test_a_prepared_test_file_that_stands_in_for_a_subfolder_is_refused(tmp_path):
    (tmp_path / "set" / "rows").mkdir(parents=True)
    labelled_texts(tmp_path / "set" / "rows" / "part.csv", range(50))
    labelled_texts(tmp_path / "set" / "test.csv", range(50, 70))
    from_files(tmp_path / "set", "t", "l").write(tmp_path / "prepared")
    assert isinstance(next(Corpus.read(tmp_path / "prepared").doubts()), Refusal)
