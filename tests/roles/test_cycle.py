"""The cycle: how progress advances, which uploads a commit uses, and what it carries over."""

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from flame.core.progress import Progress
from flame.roles.cycle import AcceptedUpload, Cycle
from flame.roles.roster import Assignment


def upload(number: int, *delta: float, rate: float = 1.0) -> AcceptedUpload:
    row = Assignment(number, f"t{number}", 0, number, 0, 0, 0, 0, 0, "full")
    moved = np.array(delta or (float(number), 0.0))
    return AcceptedUpload(row, number, moved, rate, 0, 8, {"delta": moved})


def cycle_of(goal: int, *uploads: AcceptedUpload, bins: int = 3) -> Cycle:
    cycle = Cycle(bins)
    cycle.open(goal, 10, None)
    cycle.accepted += uploads
    return cycle


@pytest.mark.slow
@given(st.lists(st.booleans(), max_size=40), st.integers(1, 4))
def test_progress_advances_correctly(commits: list[bool], bins: int) -> None:
    """Without a commit, only the iteration advances.

    A commit starts the next bin and version at iteration 0, and after the last bin the next lap.
    Each counts as a cycle.
    """
    cycle = Cycle(bins)
    version = iteration = 0
    for number, commit in enumerate(commits, start=1):
        cycle.commit() if commit else cycle.keep()
        version, iteration = (version + 1, 0) if commit else (version, iteration + 1)
        assert cycle.progress == Progress(
            version // bins, version % bins, iteration, version, number
        )


@pytest.mark.parametrize(
    ("goal", "concurrency", "sampled"),
    [(3, 5, 3), (5, 3, 3), (0, 3, 1), (-2, 3, 1), (3, 3, 3), (2, 0, 1)],
)
def test_k_is_between_1_and_c(goal: int, concurrency: int, sampled: int) -> None:
    cycle = Cycle(1)
    cycle.open(goal, concurrency, 4)
    assert (cycle.goal, cycle.concurrency, cycle.quota) == (sampled, concurrency, 4)


def test_k_and_c_are_nothing_before_the_first_cycle() -> None:
    cycle = Cycle(1)
    assert (cycle.goal, cycle.concurrency, cycle.quota, cycle.accepted, cycle.pool) == (
        0,
        0,
        None,
        [],
        [],
    )


@pytest.mark.parametrize(("accepts", "full"), [(0, False), (1, False), (2, True), (3, True)])
def test_it_is_full_at_k_accepts(accepts: int, full: bool) -> None:
    assert cycle_of(2, *(upload(number) for number in range(accepts))).full is full


def test_a_closed_cycle_uses_the_first_k_and_carries_over_the_rest() -> None:
    one, two, three = upload(1), upload(2), upload(3)
    cycle = cycle_of(2, one, two, three)
    cohort, _ = cycle.close()
    assert (cohort, cycle.accepted, cycle.pool) == ([one, two], [three], [one, two])


def test_a_commit_keeps_carried_updates() -> None:
    carried = upload(2)
    cycle = cycle_of(1, upload(1), carried)
    cycle.close()
    cycle.commit()
    assert cycle.accepted == [carried]


def test_the_view_has_the_variance_of_the_whole_pool() -> None:
    """A = (1, 0), and B = (4, 0) is the mean of (2, 0) and (6, 0): V = 9 / (2 x 2)."""
    cycle = cycle_of(1, upload(1), upload(2), upload(6))
    _, view = cycle.close()
    assert view.variance is None
    cycle.keep()
    cycle.close()
    cycle.keep()
    _, view = cycle.close()
    assert view.variance == 9 / 4


def test_the_variance_does_not_depend_on_rates() -> None:
    cycle = cycle_of(2, upload(1, 2.0, 0.0, rate=0.5), upload(2, 4.0, 2.0, rate=0.25))
    _, view = cycle.close()
    assert view.variance == ((2 - 4) ** 2 + (0 - 2) ** 2) / 4


def test_the_weighted_variance_is_that_of_the_uploads_times_their_rates() -> None:
    """A = (1, 0), and B = (2, 0.25) is the mean of (1, 0.5) and (3, 0)."""
    cycle = Cycle(3, squares=True)
    cycle.open(3, 10, None)
    cycle.accepted += [
        upload(1, 2.0, 0.0, rate=0.5),
        upload(2, 4.0, 2.0, rate=0.25),
        upload(3, 3.0, 0.0),
    ]
    view = cycle.weighted(cycle.close()[1])
    assert view.variance == (1 + 0.25**2) / 4
    assert view.mean_square == pytest.approx((1 + 1.25 + 9) / 6)


class TestRunning:
    """The weighted sum of a cycle's accepted updates.

    The rate grad_aware compares the next update with it.
    """

    def test_it_is_the_rate_weighted_sum_in_float64(self) -> None:
        cycle = cycle_of(3)
        assert cycle.running() is None
        cycle.accepted.append(upload(1, 2.0, 0.0, rate=0.5))
        assert cycle.running().tolist() == [1.0, 0.0]  # type: ignore[union-attr]
        cycle.accepted += [upload(2, 4.0, 2.0, rate=0.25), upload(3, 0.0, 1.0)]
        assert cycle.running().tolist() == [2.0, 1.5]  # type: ignore[union-attr]

    def test_it_restarts_from_the_carried_updates(self) -> None:
        cycle = cycle_of(1, upload(1), upload(2, 4.0, 2.0, rate=0.5))
        cycle.running()
        cycle.close()
        assert cycle.running().tolist() == [2.0, 1.0]  # type: ignore[union-attr]
        cycle.close()
        assert cycle.running() is None

    def test_returned_sums_are_not_modified(self) -> None:
        cycle = cycle_of(3, upload(1))
        before = cycle.running()
        cycle.accepted.append(upload(2))
        cycle.running()
        assert before.tolist() == [1.0, 0.0]  # type: ignore[union-attr]


def test_the_mean_square_is_computed_only_if_needed() -> None:
    """(1 + 0)/2 and (4 + 16)/2 have the mean 5.25. V = (1 + 16) / 4 = 4.25, so n_eff = 42/17."""
    for squares, expected in ((False, None), (True, 5.25)):
        cycle = Cycle(3, squares=squares)
        cycle.open(2, 10, None)
        cycle.accepted += [upload(1), upload(2, 2.0, 4.0)]
        _, view = cycle.close()
        assert (view.mean_square, view.n_eff) == (
            pytest.approx(expected),
            pytest.approx(42 / 17) if squares else None,
        )
