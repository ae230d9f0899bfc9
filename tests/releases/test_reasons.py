"""An ending is the same, however a release has worded it."""

import pytest

from flame.migrations.reasons import comparable_reason


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("12 commits", "12 rounds"),
        (
            "the budget of 2.0 s of stamp time is used up",
            "the budget of 2.0 s of simulated time is used up",
        ),
        (
            "no cycle has closed for 2 releases\n  cycle 1 (round 1, bin 0) has 1 of 2 updates",
            "no round has closed for 2 releases\n  round 2 has 1 of 2 updates",
        ),
        (
            "G is not finite after the cohort t0 (round 0, bin 0, iteration 0, version 0)",
            "G is not finite after the cohort t0 (round 1)",
        ),
    ],
)
def test_a_reworded_reason_is_the_same(old, new):
    assert comparable_reason(old) == comparable_reason(new)


def test_other_limits_stay_apart():
    reasons = ["12 rounds", "13 rounds", "12 cycles", "12 accepts"]
    assert [*map(comparable_reason, reasons)] == reasons
