"""The manual's stop rule minds the direction of the score, and undefined scores."""

import re
from math import nan

import pytest

import flame
from flame.policies.stop import ScoredRound, StopView
from tests.docs.pages import ROOT


@pytest.mark.parametrize(
    ("scores", "lower_is_better", "reason"),
    [
        ([9, 8, 7, 6, 5, 4], False, "no gain since round 1"),
        ([9, 8, 7, 6, 5, 4], True, None),
        ([nan, 1, 2, 3, 4, 5], False, None),
        ([nan, 1, 2, 3, 4, 5, nan], True, "no gain since round 2"),
        ([nan] * 9, False, None),
    ],
)
def test_it_ends_only_a_run_without_gain(scores, lower_is_better, reason):
    page, names = (ROOT / "docs" / "own-algorithm.md").read_text(), {"flame": flame}
    exec(re.search(r"class Patience.*?(?=\nrun = )", page, re.DOTALL)[0], names)
    evaluations = [ScoredRound(at, at, score, 0, {}) for at, score in enumerate(scores, 1)]
    assert names["Patience"]().reason(StopView(evaluations, lower_is_better)) == reason
