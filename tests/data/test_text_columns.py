"""Prepared data with several columns of texts, and the sets of GLUE."""

from dataclasses import replace

import pytest

from flame.data.corpora.storage import prepare, read_prepared
from flame.data.corpora.text_tables import from_files
from flame.errors import ConfigError


def prepared(folder, rows, columns=("p", "h"), name="own", say=print):
    (file := folder / "rows.csv").write_text(f"p,h,y,who\n{rows}")
    corpus = from_files(file, columns, "y", say=say, client="who")
    return read_prepared(prepare(name, folder, source=lambda _: corpus))


def test_all_columns_are_kept(tmp_path):
    said = []
    data = prepared(tmp_path, "a b,c,0,ann\n, ,1,cy\nd,,1,bo\n", say=said.append)
    assert data.fields == {"p": ["a b", "d"], "h": ["c", ""]}
    assert data.owners == {"who": ["ann", "bo"]}
    assert "warning: rows without `h` are kept (1, the first in line 4)" in said


def test_the_border_between_columns_is_part_of_the_data(tmp_path):
    prepared(tmp_path, "a b,c,0,ann\nd,e,1,bo\n")
    with pytest.raises(ConfigError, match="with other rows"):
        prepared(tmp_path, "a,b c,0,ann\nd,e,1,bo\n")


def test_the_name_of_a_single_column_is_not(tmp_path):
    data = prepared(tmp_path, "a,b,0,ann\nc,d,1,bo\n", ["h", "h"])
    assert data.fields == {"h": ["b", "d"]}
    assert data.digest == replace(data, fields={}).digest


def test_own_data_may_have_a_name_of_glue(tmp_path):
    assert prepared(tmp_path, "a,b,0,ann\nc,d,1,bo\n", name="rte").texts == ["a b", "c d"]


def test_sst2_is_tested_on_its_validation_rows(tmp_path):
    for split in ("train", "test", "dev"):
        with pytest.raises(ConfigError, match=r"train\.csv and validation\.csv"):
            prepare("sst2", tmp_path / "data", origin=tmp_path)
        (tmp_path / f"{split}.tsv").write_text(f"sentence\tlabel\n{split} a\t1\n{split} b\t0\n")
    data = read_prepared(prepare("sst2", tmp_path / "data", origin=tmp_path))
    tested = [(data.texts[row], data.vocab[data.labels[row]]) for row in data.test]
    assert tested == [("dev a", "positive"), ("dev b", "negative")]
    (tmp_path / "train.tsv").write_text("sentence\tlabel\na\t1\nb\t2\n")
    with pytest.raises(ConfigError, match="has the labels 0, 1, 2"):
        prepare("sst2", tmp_path / "data", origin=tmp_path)
