"""The decimal sign of a table holds for any part of it that a task returns."""

import struct
from compression import zstd
from pathlib import Path

import pytest
from polars.exceptions import InvalidOperationError

from flame.data import read_columns
from flame.tasks.pytorch.data.data_frames import ColumnWithoutNumbers, as_array
from flame.tasks.pytorch.data.samples import source_of
from tests.refusals import assert_refused


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def last_price(text, name="t.csv", **options):
    Path(name).write_text(text)
    return as_array(read_columns(name, "price", **options).frame.select("price").tail(1)).item()


@pytest.mark.parametrize(
    ("text", "price"),
    [
        ("area;price\n4,48;448.500\n", 448_500),
        ("area;price\n4.48;448.500\n", 448.5),
        ("area;price\n4,48;448,500\n", 448.5),
        ("area\tprice\n4.48\t448,500\n", 448_500),
        ("area,price\n4,1.448.500\n4,448.500\n", 448_500),
        ("area;price\n4.48;0,5\n4.48;1,250%\n", 0.0125),
        ("area,price\n4,448.500\n", 448.5),
        ("host,price\n192.168.100.200,448.500\n", 448.5),
    ],
)
def test_the_whole_file_decides(text, price):
    assert last_price(text) == price


@pytest.mark.parametrize("cells", [["12,500", "830"], ["1,210", "3,4"]])
@pytest.mark.parametrize("row", ['a,"{}"\n', "a\t{}\n"])
def test_commas_that_may_be_of_texts_or_lists_stay(cells, row):
    Path("t.csv").write_text("".join(map(row.format, ["tags", *cells])))
    assert read_columns("t.csv").values("tags") == cells


def test_a_comma_in_doubt_is_refused_once_it_is_returned_as_a_number():
    text = 'area,price\n4,"12,500"\n'
    with pytest.raises(ColumnWithoutNumbers, match="decimal comma"):
        last_price(text)
    assert [last_price(text, decimal=sign) for sign in ".,"] == [12_500, 12.5]


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("t.csv", 'tags,price\n"1,2",1.250\n'),
        ("t.tsv", "tags\tprice\n1,2\t1.250\n"),
        ("t.jsonl", '{"tags": "1,2", "price": "1.250"}'),
    ],
)
def test_commas_that_may_be_those_of_lists_prove_no_thousands_elsewhere(name, text):
    assert_refused(lambda: last_price(text, name), "`1.250` in the column `price`", "decimal=")
    assert [last_price(text, name, decimal=sign) for sign in ".,"] == [1.25, 1250]


@pytest.mark.parametrize(("cell", "prices"), [("1.210", [1.21, 1210]), ("1,210", [1210, 1.21])])
def test_a_file_that_shows_no_sign_needs_the_setting(cell, prices):
    text = f"area;price\n4;{cell}\n"
    assert_refused(lambda: last_price(text), f"`{cell}` in the column `price`", "decimal=")
    assert [last_price(text, decimal=sign) for sign in ".,"] == prices
    assert_refused(lambda: last_price(text, decimal="comma"), '"." or ","')


def test_each_file_has_its_own_sign_or_else_that_of_the_others():
    Path("a.csv").write_text("area;price\n4,48;1.000\n")
    Path("b.csv").write_text("area;price\n4;2.000\n")
    assert read_columns(".").values("price") == ["1000", "2000"]
    Path("b.csv").write_text("area;price\n4.48;2.000\n")
    assert read_columns(".").values("price") == ["1000", "2.000"]


def test_a_column_with_words_stays_as_it_is():
    Path("t.csv").write_text("area;version\n4,48;1.100\n4,5;beta\n")
    assert read_columns("t.csv").values("version") == ["1.100", "beta"]


@pytest.mark.parametrize("columns", [(), ["age"]])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("t.csv", "age;bmi\n54;27.312\n"),
        ("t.jsonl", '{"age": "54", "bmi": "27.312", "tags": "1,2"}'),
    ],
)
def test_a_column_in_doubt_refuses_only_its_use(name, text, columns):
    Path(name).write_text(text)
    table = read_columns(name, columns)
    assert table.values("age") == ["54"]
    assert as_array(table.frame.select("age")).tolist() == [[54]]
    assert_refused(lambda: table.values("bmi"), "`27.312` in the column `bmi`", "decimal=")
    returned = table.frame.select("age", "bmi"), table.frame["age"]
    assert_refused(lambda: source_of(returned, "train", None), "`bmi`", "27.312", "decimal=")
    with pytest.raises(InvalidOperationError, match="decimal sign"):
        table.frame["bmi"].cast(float)


@pytest.mark.parametrize("words", ["True,False", "TRUE,FALSE", "true, false"])
def test_truth_values_are_one_and_zero_for_a_model_and_else_stay_text(words):
    Path("t.csv").write_text(f"age,sex_f,sex_m\n0.5,{words}\n")
    table = read_columns("t.csv")
    assert as_array(table.frame).tolist() == [[0.5, 1, 0]]
    assert as_array(table.frame["sex_f"]).dtype == "int64"
    assert table.values("sex_f") == words.split(",")[:1]


def with_long_window(raw):
    packer = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: 31})
    return packer.compress(raw) + packer.flush()


def after_skippable_frame(raw):
    return b"\x50\x2a\x4d\x18" + struct.pack("<II", 4, len(packed := zstd.compress(raw))) + packed


@pytest.mark.parametrize("pack", [with_long_window, after_skippable_frame])
def test_zstandard_of_other_tools_is_read(pack):
    Path("t.csv.zst").write_bytes(pack(b"age,price\n4,5\n"))
    assert read_columns("t.csv.zst").values("price") == ["5"]
