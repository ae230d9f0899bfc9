"""Tables as people save them: with titles, hard texts, by columns, and in several formats."""

import csv
import io
import json
from pathlib import Path

import numpy as np
import polars as pl
import pytest

from flame.data import read_columns
from flame.data.corpora.text_tables import from_files
from flame.data.owners import number_owners
from flame.data.text_files import silent
from flame.tasks.pytorch.data.data_frames import ColumnWithoutNumbers, as_array
from tests.data.files import write
from tests.refusals import assert_refused

PLAIN = [(f"a plain remark {row}", str(row % 2)) for row in range(30)]
SWAPPED = ("label", "text")


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def frame_of(text, columns=(), name="t.csv"):
    return read_columns(write(Path(name), text), columns, silent).frame


def saved(rows, header=("text", "label")):
    out = io.StringIO()
    csv.writer(out).writerows([header, *rows])
    return out.getvalue(), header, rows


def typed(rows, separator):
    return "".join(separator.join(row) + "\n" for row in [SWAPPED, *rows]), SWAPPED, rows


HARD = {
    "hashtags first": saved([("#happy day", "1"), ("#sad", "0"), *PLAIN]),
    "a hashtag within": saved([("1", "so #happy today"), *(row[::-1] for row in PLAIN)], SWAPPED),
    "apostrophes": saved([("'Up'", "1"), ("'Cars'", "0"), *PLAIN]),
    "backslashes": saved([('say \\"hi\\", then go', "1"), ("C:\\", "0"), *PLAIN]),
    "a late quote": saved([*PLAIN * 9, ('well, "no"', "1")]),
    "semicolons": saved([(f"one; two; {row}", str(row % 2)) for row in range(30)]),
    "one column": saved([(f"one; two {row}",) for row in range(9)], ("text",)),
    "no quoting": typed([("a", '"so it starts'), ("b", "dull"), ("b", 'and ends"')], "\t"),
}


@pytest.mark.parametrize("name", HARD)
def test_hard_texts_are_read_as_written(name):
    text, header, rows = HARD[name]
    assert frame_of(text, header)[header].rows() == rows


@pytest.mark.parametrize(
    "rows", [[("a", '"x'), ("b", 'y"'), ("a", "z")], [("a", "fine"), ("b", "well, no")]]
)
def test_broken_quoting_is_refused(rows):
    assert_refused(lambda: frame_of(typed(rows, ",")[0], SWAPPED), "line", "in quotes")


@pytest.mark.parametrize(
    ("text", "columns", "rows"),
    [
        ("Patients, spring term\n\nage,label\n50,1\n61,0\n", ["age", "label"], 2),
        (
            "Report\nPatients, spring\nage,pulse,label\n50,7,1\n61,8,0\n",
            ["age", "pulse", "label"],
            2,
        ),
        ("name, first;age\nLi, Wei;50\nOkoro;61\n", ["name, first", "age"], 2),
        ("ward,age\n\nnorth,NA\nsouth,31\n", ["ward", "age"], 2),
        ("ward,age\nnorth,unknown\nsouth,31\n", ["ward", "age"], 2),
        ("ward,age\n\nnorth,unknown\n\nsouth,31\n", ["ward", "age"], 2),
        ('text,label\n"one\n\nmore, words\n3, 4",good\nb,bad\n', ["text", "label"], 2),
    ],
)
def test_a_title_is_no_header_and_neither_is_a_row(text, columns, rows):
    frame = frame_of(text)
    assert (frame.columns, len(frame)) == (columns, rows)


def test_only_json_as_a_whole_is_read_by_columns():
    lists = {"word": ["Oslo", "is"], "tag": ["LOC", "O"]}
    of_pandas = {"word": {"7": "Oslo", "3": "is"}, "tag": {"3": "O", "7": "LOC"}}
    for held in (lists, of_pandas):
        assert frame_of(json.dumps(held), name="t.json").to_dict(as_series=False) == lists
    assert len(frame_of(json.dumps(lists), name="t.jsonl")) == 1
    assert len(frame_of(json.dumps(lists | {"id": 3}), name="t.json")) == 1


def remarks(site, count=20):
    texts = [f"{site} {row}" for row in range(count)]
    return pl.DataFrame({"text": texts, "label": [row % 2 for row in range(count)]})


def test_a_folder_has_the_rows_of_all_formats_once(caplog):
    Path("set").mkdir()
    remarks("south").write_parquet("set/south.parquet")
    remarks("east").write_csv("set/east.csv")
    remarks("west").write_ndjson("set/west.jsonl")
    remarks("south", 99).write_csv("set/source.csv")
    remarks("west", 5).with_columns(label=pl.lit("good")).write_csv("set/sample.csv")
    write(Path("set/classes.csv"), "id,name\n0,bad\n1,good\n")
    texts = [text for site in ("east", "south", "west") for text in remarks(site)["text"]]
    assert read_columns("set").values("text") == texts
    assert all(f"{name}.csv` is passed" in caplog.text for name in ("source", "sample", "classes"))
    owners = from_files(Path("set"), "text", "label", client="file").owners["file"]
    assert sorted({*owners}) == ["0: east.csv", "1: south.parquet", "2: west.jsonl"]


@pytest.mark.parametrize("columns", [(), ("smoker", "label"), ("site", "item", "label")])
def test_clients_whose_rows_recur_by_chance_are_no_copies(columns):
    Path("set").mkdir()
    draw = np.random.default_rng(0).integers
    for site, name in enumerate(["a.jsonl", "b.csv", "c.csv", "d.csv"]):
        size = 300 if site % 2 else 40
        drawn = {"item": np.arange(size), "smoker": draw(0, 2, size), "label": draw(0, 2, size)}
        frame = pl.DataFrame(drawn).with_columns(site=site)
        (frame.write_csv if site else frame.write_ndjson)(f"set/{name}")
    assert read_columns("set", columns).size == 680


def test_copies_with_dates_or_of_few_categories_count_once():
    Path("set").mkdir()
    rows = remarks("south").with_columns(day=pl.int_range(20).cast(pl.Date), smoker=1)
    rows.with_columns(pl.col("day").cast(pl.Datetime)).write_parquet("set/all.parquet")
    rows.with_columns(pl.col("day").cast(int)).write_ndjson("set/export.jsonl")
    rows.sort("label").write_csv("set/sorted.csv")
    rows.head(5).write_csv("set/sample.csv")
    assert [read_columns("set", columns).size for columns in ((), ("smoker", "label"))] == [20, 20]


def test_a_table_of_another_format_joins_only_its_own_split():
    Path("set").mkdir()
    for name in ("train", "test"):
        remarks(name).write_parquet(f"set/{name}.parquet")
    remarks("late").write_csv("set/test_2.csv")
    remarks("test").write_csv("set/train_predictions.csv")
    assert [read_columns("set", split=name).size for name in ("train", "test")] == [20, 40]


def test_a_workbook_is_named_unless_it_was_saved_as_a_table_too(caplog):
    for name in ("east.xlsx", "west.xlsx", "~$west.xlsx"):
        write(Path("set", name), "PK")
    remarks("east").write_csv("set/east.csv")
    assert read_columns("set").size == 20
    assert caplog.text.count("is a workbook") == caplog.text.count("west.xlsx` is passed") == 1


def test_an_unreadable_table_of_another_format_is_warned_of():
    write(Path("set/east.csv"), 'text,label\n"open,1\n')
    remarks("south").write_parquet("set/south.parquet")
    with pytest.warns(UserWarning, match="east.csv` is passed over, .* a quote in line 2"):
        assert read_columns("set", ["text"]).size == 20


def test_only_names_that_differ_in_their_numbers_go_by_them():
    names = np.array(["b_10", "b_2", "a9x", "a10", "b_1"])
    assert number_owners(names).names == ["a10", "a9x", "b_1", "b_2", "b_10"]
    assert number_owners(names, are_classes=True).names == sorted(names)


def test_a_tasks_frame_of_written_numbers_becomes_numbers():
    frame = frame_of("visits;dose;label\n1.200;0,5;1\n3;NA;0\n")
    np.testing.assert_array_equal(as_array(frame[["visits", "dose"]]), [[1200, 0.5], [3, np.nan]])
    labels = as_array(frame["label"])
    assert (labels.tolist(), labels.dtype) == ([1, 0], np.int64)
    assert as_array(frame.select("dose", n=pl.lit(2)))[0].tolist() == [0.5, 2]
    with pytest.raises(ColumnWithoutNumbers, match="`ward` with the value `north`"):
        as_array(frame.with_columns(ward=pl.lit("north")))
