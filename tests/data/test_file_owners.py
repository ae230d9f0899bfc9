"""A file for each client, and a pooled copy beside such files."""

from pathlib import Path

import numpy as np
import polars as pl
import pytest

from flame.data import read_columns, read_leaf
from flame.data.corpora.text_tables import from_files
from flame.errors import ConfigError
from flame.policies.partition import Column
from flame.system.warning import Refusal, heard_by


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(name, numbers, **further):
    file = Path("rows", name)
    file.parent.mkdir(parents=True, exist_ok=True)
    rows = pl.DataFrame([{"text": f"w{n}", "label": n % 2, **further} for n in numbers])
    getattr(rows, f"write_{file.suffix[1:]}")(file)


def sizes(owners):
    return [*map(len, Column(by="file").deal(np.array(owners), len({*owners}), 0))]


@pytest.mark.parametrize("name", ["site*.csv", "*.json", "s_*.ndjson", "site*/train.parquet"])
def test_files_are_clients_in_the_order_of_their_numbers(name):
    for site in range(1, 13):
        write(name.replace("*", str(site)), range(100 * site, 101 * site))
    owners = from_files(Path("rows", name), "text", "label", client="file").owners["file"]
    assert sizes(owners) == [*range(1, 13)]
    assert max(owners) == f"11: {name.replace('*', '12')}"


def test_a_real_column_comes_first():
    write("a.csv", range(2), File="site2.csv")
    write("b.csv", range(2, 12), File="site10.csv")
    assert sizes(read_columns("rows", ["file"]).values("file")) == [2, 10]
    write("c.csv", range(12, 15))
    with pytest.raises(ConfigError, match=r"c\.csv` has no column `file`"):
        read_columns("rows", ["file"])


def test_files_without_a_header_are_clients():
    Path("1.csv").write_text("good,1\nbad,0\n")
    Path("2.csv").write_text("fine,1\n")
    assert sizes(from_files(Path(), "1", "2", client="file").owners["file"]) == [2, 1]


def test_a_file_is_no_text():
    write("a.csv", range(4))
    with pytest.raises(ConfigError, match="has no column `file`"):
        from_files(Path("rows"), "file", "label")


@pytest.mark.parametrize("columns", [(), ("file",), ("text", "file")])
@pytest.mark.parametrize("pooled", [range(19, -1, -1), range(30), range(1, 20)])
def test_a_pooled_copy_is_pointed_out(columns, pooled):
    write("a.json", range(5))
    write("b.json", range(5, 20))
    write("all.json", pooled, more=1)
    with pytest.warns(UserWarning, match=rf"all\.json` repeats {min(len(pooled), 20)} of the 20"):
        read_columns("rows", columns)
    with heard_by((notices := []).append):
        read_columns("rows", columns)
    assert isinstance(notices[0].doubt, Refusal) == (0 in pooled)
    read_columns("rows", columns, (said := []).append)
    assert said[0] == notices[0].text


def test_rows_of_frames_are_compared_by_value_without_python_objects(monkeypatch):
    monkeypatch.delattr("flame.data.tables.Table.values")
    rows = pl.DataFrame({"n": range(20), "parts": [[n, n] for n in range(20)]})
    Path("rows").mkdir()
    rows[:8].cast({"n": pl.Int16}).write_parquet("rows/a.parquet")
    rows[8:].write_parquet("rows/z.parquet")
    assert read_columns("rows").size == 20
    rows.reverse().select("parts", "n").write_parquet("rows/pooled.parquet")
    with pytest.warns(UserWarning, match=r"pooled\.parquet` repeats 20 of the 20"):
        read_columns("rows")


@pytest.mark.parametrize("columns", [(), ("label",)])
def test_a_large_client_is_no_copy(columns):
    write("a.csv", range(10))
    write("b.csv", range(9, 40))
    said = []
    read_columns("rows", columns, said.append)
    assert not said


def test_files_with_equal_labels_are_no_copies():
    write("a.csv", range(10))
    write("b.csv", range(10, 20))
    said = []
    read_columns("rows", ["label"], said.append)
    assert not said


def test_a_large_client_that_has_all_categories_is_no_copy():
    write("a.csv", range(10))
    write("b.csv", [*range(20)] * 5)
    read_columns("rows", say=pytest.fail)


def test_a_copy_is_read_once_unless_each_file_is_a_client():
    write("a.csv", range(4))
    write("a - Copy.csv", range(4))
    write("b.csv", range(4, 8))
    with pytest.warns(
        UserWarning, match=r"Copy\.csv` is left out, as it is a copy of `rows.a\.csv`"
    ):
        assert read_columns("rows").values("text") == [f"w{n}" for n in range(8)]
    assert read_columns("rows", ["text", "file"]).size == 12


def test_the_copy_is_named_and_not_its_original():
    write("a.csv", range(4))
    write("a - Copy.csv", range(4))
    with pytest.warns(UserWarning, match=r"Copy\.csv` repeats 4 of the 4"):
        read_columns("rows", ["text", "file"])


def test_equal_files_of_two_splits_are_both_read():
    write("train.csv", range(4))
    write("test.csv", range(4))
    assert read_columns("rows", (), [].append, split="all").size == 8


def test_a_copy_of_a_leaf_file_is_read_once():
    Path("leaf").mkdir()
    for name in ("all_data_0.json", "all_data_0 (1).json"):
        held = '{"users": ["a"], "user_data": {"a": {"x": [[1, 2]], "y": [0]}}}'
        Path("leaf", name).write_text(held)
    with pytest.warns(UserWarning, match="is a copy of"):
        assert read_leaf("leaf")[0].tolist() == [[1, 2]]
