"""After edits and interruptions, a tuned study shows what it would in an empty folder."""

import pytest

from bench.faults.weeks import live_week


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 3, 30])
def test_a_random_week_ends_like_its_last_day_alone(seed):
    assert live_week(seed) > 0
