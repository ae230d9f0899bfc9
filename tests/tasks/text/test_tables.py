"""Data sets from CSV and similar files: columns, splits, labels and error messages."""

import gzip
import math
from pathlib import Path

import numpy as np
import polars as pl
import pytest

from flame.data.corpora.storage import find, prepare
from flame.data.corpora.text_tables import agnews, corpus, from_files, read_rows
from flame.errors import ConfigError
from flame.policies.partition import Uniform
from flame.tasks.task import Setting
from flame.tasks.text.data.partitions import load
from tests.recorded import shared
from tests.tasks.text.stored_partitions import ensure_partition


def write(path: Path, *lines: str) -> Path:
    path.write_text("\n".join(lines), encoding="utf-8")
    return path


def ag_folder(folder: Path) -> Path:
    """Write a folder in the format of AG News, with twelve training and four test rows."""
    write(
        folder / "train.csv",
        "label,content",
        *[f'{i % 4 + 1},"item {i}, quoted"' for i in range(12)],
    )
    write(folder / "test.csv", "label,content", *[f"{4 - i},test item {i}" for i in range(4)])
    return folder


def test_ag_news_keeps_its_test_rows_and_names_its_classes(tmp_path):
    got = agnews(ag_folder(tmp_path))
    assert got.vocab == ("Business", "SciTech", "Sports", "World")
    assert [got.vocab[label] for label in got.labels[:4]] == [
        "World",
        "Sports",
        "Business",
        "SciTech",
    ]
    assert got.texts[0] == "item 0, quoted"
    assert (got.train.tolist(), got.test.tolist()) == (list(range(12)), [12, 13, 14, 15])
    assert [got.texts[i] for i in got.test] == [f"test item {i}" for i in range(4)]


def test_ag_news_is_prepared_and_partitioned_on_demand(tmp_path):
    prepare("agnews", tmp_path / "data", origin=ag_folder(tmp_path))
    assert ensure_partition(find("agnews", tmp_path / "data"), "uniform", 3) == "uniform_clients=3"
    got = load("agnews", Setting(1, ("t0", "t1", "t2"), Uniform()), tmp_path / "data")
    assert [len(rows) for rows in (*got.parts.values(), got.test)] == [4, 4, 4, 4]


def test_ag_news_has_four_labels(tmp_path):
    write(ag_folder(tmp_path) / "test.csv", "label,content", "5,what")
    with pytest.raises(
        ConfigError, match=r"test.csv` has the label `5`\nhint: AG News has the labels 1 to 4"
    ):
        agnews(tmp_path)


def test_without_test_rows_a_tenth_is_for_testing(tmp_path):
    path = write(
        tmp_path / "mine.csv", "id,topic,body", *[f"{i},{'ab'[i % 2]},text {i}" for i in range(20)]
    )
    got = from_files(path, "body", "topic")
    assert (len(got.train), len(got.test), got.vocab) == (18, 2, ("a", "b"))
    assert np.intersect1d(got.train, got.test).size == 0
    again = from_files(path, "body", "topic")
    assert np.array_equal(got.train, again.train)
    given = from_files(path, "body", "topic", test=path)
    assert (len(given.train), len(given.test)) == (20, 20)


GOOD = [
    ("odd.csv", '\ufefflabel,text\r\nx,"two\nlines, a ""quote"""\r\ny,  \r\ny,é\r\n', "xy"),
    ("semicolons.csv", "text;label\none, two;x\né;y\n", "xy"),
    ("wide.txt", "text\tlabel\none, two\tx\né\ty\n", "xy"),
    ("tabs.tsv", "id\ttext\tlabel\n1\tone, two\tx\n2\té\ty\n", "xy"),
    ("blank.csv", "text,label\n\none,x\n\n,\né,y\n\n", "xy"),
    ("missing.csv", "text,label\none,1.0\né,10.0\n", ["1", "10"]),
    ("lines.jsonl", '{"text": "one", "label": 1}\n{"text": "é", "label": 2.0}\n', "12"),
    ("late.ndjson", '{"text": "one", "label": 1}\n' * 150 + '{"text": "é", "label": "x"}', None),
    ("list.json", '\ufeff [{"text": "one", "label": true},\n {"label": false, "text": "é"}]', None),
]
"""Files as people have them, and the labels of their two rows."""


@pytest.mark.parametrize(("name", "content", "labels"), GOOD, ids=[name for name, *_ in GOOD])
def test_common_file_formats_are_read(tmp_path, name, content, labels):
    (tmp_path / name).write_bytes(content.encode("utf-16" if "wide" in name else "utf-8"))
    rows = read_rows(tmp_path / name, "text", "label")
    assert (rows[0][1][:3], rows[-1][1]) == ("two" if name == "odd.csv" else "one", "é")
    assert labels is None or [label for label, _ in rows] == [*labels]


def test_numeric_labels_of_a_table_are_sorted_by_value(tmp_path):
    table = pl.DataFrame({"text": ["a", "b", "c", None], "label": [10.0, 9.0, 10.0, math.nan]})
    table.write_parquet(tmp_path / "rows.parquet")
    write(tmp_path / "test.csv", "label,text", "9,d")
    lines: list[str] = []
    got = from_files(
        tmp_path / "rows.parquet", "text", "label", tmp_path / "test.csv", lines.append
    )
    assert (got.vocab, got.labels.tolist()) == (("9", "10"), [1, 0, 1, 0])
    assert lines[0].endswith("rows.parquet: 3 rows, 1 without a text")


BAD = [
    ("a.csv", b"label,txt\na,b\n", "`text`", "did you mean `txt`? `--text-col` is one of label, t"),
    ("a.csv", b"", "is empty", "a header"),
    ("a.jsonl", b"", "is empty", "a header"),
    ("a.json", b"[]", "is empty", "a header"),
    ("b.csv", b"text;label\na;x\nb; c;y\n", "more fields than its header at line 3", "in quotes"),
    (
        "a.csv.gz",
        gzip.compress(b"text,label\na, b,x\n"),
        "more fields than its header",
        "in quotes",
    ),
    ("a.csv", b"label,text\n", "has no row with a text", "rows"),
    (
        "a.csv",
        b"label,text\na,b\n,b\n,c\n",
        "2 texts without a label, the first in line 3",
        "label them",
    ),
    ("a.csv", b"text,label\na,x\nb\n", "fewer fields than its header at line 3", "complete"),
    ("a.csv", b"text,label\na,x\nb, c,y\n", "more fields than its header at line 3", "in quotes"),
    ("a.csv", b'text,label\n"a,x\nb,y\n', "can't be read", "check its quotes"),
    ("a.csv", b"text,text,label\na,b,x\n", "two columns `text`", "rename"),
    ("a.csv", b"label,text\na,\xff\n", "isn't in UTF-8", "save it as UTF-8"),
    ("a.csv", b"label,text\na,b\0c\n", "NUL character in the text of line 2", "tr -d"),
    ("a.csv", b"label,text\n4.5,b\n3,c\n", "the label 4.5 in `label`", "round the values"),
    (
        "a.csv",
        b"label,text\n" + b"%d,b\n" * 30 % (*range(30),),
        "30 different labels",
        "--label-col",
    ),
    ("a.jsonl", b'{"text": "a", "label": [1, 2]}', "several values in a row", "--label-col"),
    ("a.jsonl", b'{"text": 1, "label": 1}', "holds no texts, but Int64", "--text-col"),
    ("a.jsonl", b'{"text": "a"}\n{"text": "b", "label": 1}', "a label in line 1", "label it"),
    ("a.json", b'{"text": "a", "label"', "line 1 column 22", "correct it"),
    ("a.parquet", b"text,label\na,b\n", "can't be read", "its ending"),
    ("gone.csv", None, "No such file", "CSV, JSON lines or Parquet"),
]
"""What is wrong with a file, what is said, and the remedy."""


@pytest.mark.parametrize(
    ("name", "content", "what", "hint"), BAD, ids=[what for *_, what, _ in BAD]
)
def test_an_invalid_file_is_refused_and_writes_nothing(tmp_path, name, content, what, hint):
    if content is not None:
        (tmp_path / name).write_bytes(content)
    with pytest.raises(ConfigError) as refused:
        prepare(
            "mine",
            tmp_path / "data",
            source=lambda say: from_files(tmp_path / name, "text", "label"),
        )
    assert str(tmp_path / name) in refused.value.what
    assert what in refused.value.what
    assert hint in refused.value.hint
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(
    ("train", "test", "message"),
    [
        (
            "ab",
            ["-1"],
            r"all test rows have the label -1: the true ones are hidden\nhint: give test",
        ),
        (
            "ab",
            "AB",
            r"no test row has a label of the training rows: `A`, `B` there, `a`, `b` here",
        ),
        (
            "aa",
            None,
            r"all 2 training rows have the label `a`\nhint: a classifier needs rows of two",
        ),
    ],
)
def test_unusable_labels_are_refused(train, test, message):
    with pytest.raises(ConfigError, match=message):
        corpus([(each, "x") for each in train], test and [(each, "x") for each in test])


def test_a_data_set_is_written_completely_or_not_at_all(tmp_path):
    rows = [("a", "one"), ("b", "two")] * 20
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "rows.csv").write_text("a file of the user")
    with pytest.raises(ConfigError, match="holds no partition"):
        prepare("mine", tmp_path, source=lambda say: corpus(rows), partitions=tmp_path / "parts.h5")
    assert [each.name for each in tmp_path.rglob("*")] == ["mine", "rows.csv"]
    path = prepare("mine", tmp_path, source=lambda say: corpus(rows))
    there = {each.name.split("-")[0] for each in path.parent.iterdir()}
    assert there == {"mine_corpus.parquet", "rows.csv"}


def test_other_data_under_an_existing_name_is_refused(tmp_path):
    rows = [("a", "one"), ("b", "two")] * 5
    path = prepare("mine", tmp_path, source=lambda say: corpus(rows, rows))
    before = path.read_bytes()
    prepare("mine", tmp_path, source=lambda say: corpus(rows, rows))
    with pytest.raises(
        ConfigError, match=r"is there already, with other rows\nhint: choose another name"
    ):
        prepare("mine", tmp_path, source=lambda say: corpus(rows, rows[:2]))
    assert path.read_bytes() == before
    with pytest.raises(ConfigError, match=r"`r8` is the name of a known data set"):
        prepare("r8", tmp_path, source=lambda say: corpus(rows, rows))


def test_the_real_ag_news():
    got = agnews(shared("agnews/test.csv").parent)
    assert (len(got.train), len(got.test)) == (8_000, 7_600)
    assert np.bincount(got.labels[got.train]).tolist() == [2_000] * 4
    assert np.bincount(got.labels[got.test]).tolist() == [1_900] * 4
