"""A file that is saved in another usual way gives the same rows, or a message with its line."""

import bz2
import csv
import gzip
import io
import json
from itertools import product

import numpy as np
import pytest
from PIL import Image

from flame.data import read_columns, read_fedscale, read_folder, read_leaf
from flame.data.corpora.storage import describe_classes
from flame.data.corpora.text_tables import corpus, read_rows
from flame.errors import ConfigError
from tests.data.files import leaf, write

ROWS = [("good", 'a "fine", warm; film'), ("bad", "dull\nand long"), ("good", "café")]


def table(header=("label", "text"), **dialect):
    out = io.StringIO()
    csv.writer(out, lineterminator="\n", **dialect).writerows([header, *ROWS])
    return out.getvalue()


LINES = [json.dumps({"label": label, "text": text}) for label, text in ROWS]
SAME = {
    "semicolons.csv": table(delimiter=";"),
    "tabs.tsv": table(delimiter="\t"),
    "all quoted [1].csv": table(quoting=csv.QUOTE_ALL),
    "windows.csv": table().replace("\n", "\r\n"),
    "mac.csv": table().replace("\n", "\r"),
    "header.csv": table((" Label", "TEXT ")),
    "title.csv": 'sep=;\nFilms, "new\n\n' + table(delimiter=";"),
    "joined.csv": table().replace("bad,", "\ufefflabel,text\nbad,"),
    "spaces.csv": table(("label", " text")).replace("d,", "d, "),
    "wide.csv": table().encode("utf-16-be"),
    "packed.csv.gz": gzip.compress(table().encode("utf-8-sig")),
    "quickly packed.csv.bz2": bz2.compress(table().encode(), compresslevel=1),
    "blank.jsonl": "\r\n\r\n".join(LINES).encode("utf-16"),
    "keys.jsonl": "\n".join(LINES).replace('"text"', '"Text"', 1),
    "list.jsonl": f"[{', '.join(LINES)}]",
}


@pytest.mark.slow
@pytest.mark.parametrize("name", SAME)
def test_the_rows_are_those_of_the_clean_file(tmp_path, name):
    assert read_rows(write(tmp_path / name, SAME[name]), "text", "label") == ROWS


def test_no_line_is_left_out_or_filled_without_a_word(tmp_path):
    with pytest.warns(UserWarning, match="end early, the first in line 3"):
        assert read_columns(write(tmp_path / "cut.csv", "a,b\n1,2\n3\n")).size == 2
    with pytest.warns(UserWarning, match="left out as a title.* line 1"):
        assert read_columns(write(tmp_path / "titled.csv", "Films\na,b\n1,2\n"), ["a"]).size == 1


@pytest.mark.parametrize("separator", ",;\t")
def test_any_text_that_python_writes_comes_back(tmp_path, separator):
    rows = [("a b", "".join(signs)) for signs in product('x "#\n', repeat=4)]
    with (tmp_path / "a.csv").open("w", newline="") as file:
        csv.writer(file, delimiter=separator).writerows([("label", "text"), *rows])
    assert read_columns(tmp_path / "a.csv").frame.rows() == rows


def test_quotes_of_a_tsv_file_without_quoting_are_text(tmp_path):
    rows = [("a", '"so it starts'), ("b", "dull"), ("b", 'and ends"'), ("a", '"Up" is good')]
    path = write(tmp_path / "a.tsv", "\n".join(map("\t".join, [("label", "text"), *rows])))
    assert read_rows(path, "text", "label") == rows


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("a.csv", 'label,text\na,"x\nb,y"\na,z', "quote in line 2 .* up to line 3"),
        ("a.csv", 'label,text\na,"x\ny"\nb,"z', "quote in line 4 isn't closed"),
        ("a.csv", "label,text\na,broken\nin two\n", "fewer fields .* line 3"),
        ("a.csv", "label,text,\na,x, y,\n", "more fields .* line 2"),
        ("a.csv", table().encode("cp1252"), "line 5 has the byte 0xe9"),
        ("a.xlsx", b"PK\x03\x04", "workbook"),
        ("a.jsonl", f"{LINES[0]}\n\n{LINES[1][:-3]}", "line 3"),
        ("a.jsonl", f'{LINES[0]}\n{{"text": "a", "text": "b"}}', "`text` twice, from line 2"),
        ("a.jsonl", f"{LINES[0]}\n7", "`7` in line 2"),
    ],
)
def test_a_refusal_names_cause_and_line(tmp_path, name, content, message):
    with pytest.raises(ConfigError, match=message):
        read_rows(write(tmp_path / name, content), "text", "label")


def test_a_code_page_can_be_named(tmp_path):
    path = write(tmp_path / "a.csv", table().encode("cp1252"))
    assert read_columns(path, encoding="cp1252").frame.rows() == ROWS


def test_likely_strays_are_pointed_out():
    rows = [(label, "x") for label in ["good", "bad", "-1", "1"] * 20 + ["Good", "baad", "N/A"]]
    lines = list(describe_classes(corpus(rows, rows[:1])))
    assert lines[-4].split() == ["20", "1", "good"]
    assert lines[-3:] == [
        "warning: the class 'Good' may be another spelling of 'good'",
        "warning: the class 'N/A' looks like a missing value",
        "warning: the class 'baad' may be another spelling of 'bad'",
    ]


def test_pictures_keep_depth_colour_and_drawing_beside_each_other(tmp_path):
    grey = np.array([[0, 60], [120, 255]], np.uint8)
    red, ink = np.dstack([grey, 0 * grey, 0 * grey]), np.dstack([0 * grey] * 3 + [255 - grey])
    write(tmp_path / "a" / "Thumbs.db", "no picture")
    for number, pixels in enumerate([grey, grey.astype(np.uint16) * 257, ink, red]):
        Image.fromarray(pixels).save(tmp_path / "a" / f"{number}.png")
    x, _ = read_folder(tmp_path)
    assert (x[:3] == grey).all()
    assert np.array_equal(x[3], red.transpose(2, 0, 1))
    Image.fromarray(grey.astype(np.uint16)).save(tmp_path / "a" / "dark.png")
    with pytest.raises(ConfigError, match=r"dark.png.*from 0 to 255, but white is 65535"):
        read_folder(tmp_path)


def test_leaf_gives_samples_with_their_users(tmp_path):
    leaf(tmp_path / "0.json", f1=([[1, 0.5], [0, 1]], [3, 0]))
    leaf(tmp_path / "1.json", f0=([[1, 1]], [61]))
    x, y, more = read_leaf(tmp_path)
    assert (x.tolist(), x.dtype, y.tolist()) == ([[1, 0.5], [0, 1], [1, 1]], "f4", [3, 0, 61])
    assert more["user"].tolist() == ["f1", "f1", "f0"]
    tweets = leaf(tmp_path / "2.json", u=([["7", "Mon", "NO_QUERY", "u", "hi", "training"]], [1]))
    assert read_rows(tweets, "x", "y") == [("1", "hi")]
    with pytest.raises(ConfigError, match="of one length for user `u`"):
        read_leaf(leaf(tmp_path / "3.json", u=([[1]], [])))


def test_a_mapping_of_fedscale_gives_pictures_with_their_clients(tmp_path):
    for shade in (7, 9):
        Image.new("L", (1, 1), shade).save(tmp_path / f"{shade}.png")
    rows = "client_id,sample_path,label_name,label_id\n10,9.png,k,20\n2,7.png,d,3\n"
    x, y, more = read_fedscale(write(tmp_path / "client_data_mapping" / "train.csv", rows))
    assert [each.ravel().tolist() for each in (x, y, more["client_id"])] == [
        [9, 7],
        [20, 3],
        [10, 2],
    ]
