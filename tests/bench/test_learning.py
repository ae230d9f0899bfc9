"""The comparison with the original's learning curves."""

from math import isnan, nan

import polars as pl
import pytest

from bench.original.learning import RECORDED, at_commit, cell, jitter, minutes_to_target, tables

pytestmark = [pytest.mark.slow, pytest.mark.release]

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


def test_a_trend_is_no_jitter():
    assert jitter(CURVE.with_columns(score=pl.col("commits") / 50)) == pytest.approx(0)
    assert jitter(CURVE) == pytest.approx(6**0.5 / 30)  # its residuals are -1, 2 and -1 thirtieths


def test_the_study_has_the_summaries_of_the_saved_curves():
    study = (RECORDED.parent / "README.md").read_text("utf-8")
    study += (RECORDED.parents[2] / "bench" / "original" / "README.md").read_text("utf-8")
    assert [table for table in tables(RECORDED)[:4] if table not in study] == []
