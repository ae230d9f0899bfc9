"""Missing workers are recognised by their heartbeats, and endless computations by a limit.

Late updates are neither.
"""

from random import Random

import pytest

from flame.core.time import SECOND
from flame.real.link_monitor import Liveness

GRACE = 15 * SECOND
LONGEST = 3600 * SECOND


@pytest.fixture
def liveness() -> Liveness:
    heard = Liveness(GRACE, LONGEST)
    for worker in ("w0", "w1"):
        heard.present(worker, "1", 0)
    return heard


def test_an_unannounced_worker_is_never_missing() -> None:
    liveness = Liveness(GRACE, LONGEST)
    liveness.beat("w0", "1", 0, 0)
    assert liveness.silent(10 * GRACE) == []


def test_a_starting_worker_has_additional_time(liveness: Liveness) -> None:
    liveness.forget("w1")
    liveness.starting("w0", 8 * GRACE, 0)
    assert liveness.silent(9 * GRACE) == []
    assert [worker for worker, *_ in liveness.silent(9 * GRACE + 1)] == ["w0"]


def test_a_heartbeat_of_an_earlier_incarnation_is_ignored(liveness: Liveness) -> None:
    liveness.forget("w1")
    liveness.starting("w0", 8 * GRACE, 0)
    liveness.beat("w0", "1", 2 * LONGEST, SECOND)
    assert liveness.silent(9 * GRACE) == []
    liveness.present("w0", "2", GRACE)
    liveness.beat("w0", "1", 0, 2 * GRACE)
    assert [worker for worker, *_ in liveness.silent(2 * GRACE + 1)] == ["w0"]


def test_time_without_a_connection_does_not_count(liveness: Liveness) -> None:
    liveness.reset(5 * GRACE)
    assert liveness.silent(6 * GRACE) == []
    assert len(liveness.silent(6 * GRACE + 1)) == 2


def test_a_worker_without_heartbeats_for_the_grace_is_silent(
    liveness: Liveness,
) -> None:
    liveness.beat("w0", "1", 0, SECOND)
    liveness.beat("w1", "1", 0, 2 * SECOND)
    assert liveness.silent(SECOND + GRACE) == []
    assert liveness.silent(SECOND + GRACE + 1) == [("w0", "1", "no heartbeat for 15.0 s")]


def test_an_abandoned_worker_is_not_missing(liveness: Liveness) -> None:
    for worker in ("w0", "w0", "w1"):
        liveness.forget(worker)
    assert liveness.silent(10 * GRACE) == []


def test_a_compute_may_take_as_long_as_the_limit(liveness: Liveness) -> None:
    for computing, silent in (
        (LONGEST, []),
        (LONGEST + SECOND, [("w0", "1", "a computation has run for 3601 s, longer than 3600 s")]),
    ):
        liveness.beat("w0", "1", computing, 0)
        assert liveness.silent(0) == silent


@pytest.mark.parametrize("seed", range(20))
def test_only_workers_whose_heartbeats_stop_become_silent(seed: int) -> None:
    rng, liveness, now = Random(seed), Liveness(GRACE, LONGEST), 0
    for worker in ("w0", "w1"):
        liveness.present(worker, "1", 0)
    stopped_at = rng.randint(50, 150)
    for step in range(200):
        now += rng.randint(1, GRACE)
        if step < stopped_at:
            liveness.beat("w0", "1", rng.randint(0, LONGEST), now)
        liveness.beat("w1", "1", 0, now)
        found = [worker for worker, *_ in liveness.silent(now)]
        assert "w1" not in found
        assert "w0" not in found or step >= stopped_at
    assert found == ["w0"]
