"""The comparison with the original's learning curves."""

from math import isnan, nan

import polars as pl
import pytest

from bench.original.learning import RECORDED, at_commit, cell, minutes_to_target, tables
from tests.docs.pages import ROOT

CURVE = pl.DataFrame({"commits": [10, 20, 30], "time_s": [60, 180, 600], "score": [0.5, 0.8, 0.9]})


def test_a_curve_is_interpolated_and_never_extended():
    assert at_commit(CURVE, "score", 12) == pytest.approx(0.56)
    assert isnan(at_commit(CURVE, "score", 31))


def test_the_first_evaluation_at_the_target_counts():
    assert minutes_to_target(CURVE) == 3
    assert isnan(minutes_to_target(CURVE.head(1)))


def test_a_cell_lists_every_seed():
    assert cell([1], ".0f") == "1"
    assert cell([nan, 2, 3], ".0f") == "-, 2 and 3"


def test_the_pages_have_the_tables_of_the_saved_curves():
    times, fwdllm, fluxtune, _ = tables(RECORDED)  # the synchronous curves have only a picture
    assert times in (ROOT / "docs" / "fluxtune.md").read_text()
    study = (RECORDED.parent / "README.md").read_text()
    assert fwdllm in study
    assert fluxtune in study
