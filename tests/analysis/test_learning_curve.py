"""Numbers that are read from a learning curve, compared with values computed by hand."""

import polars as pl
import pytest

from flame.analysis import learning_curve


def of(
    scores: list[float | None], losses: list[float | None] | None = None, every: int = 1
) -> pl.DataFrame:
    """Return a curve with an evaluation after each `every` commits, one per second."""
    count = len(scores)
    data = {
        "version": [every * (n + 1) for n in range(count)],
        "stamp_ns": [10**9 * (n + 1) for n in range(count)],
        "score": scores,
        "loss": losses or scores,
    }
    return pl.DataFrame(
        data,
        schema={"version": pl.Int64, "stamp_ns": pl.Int64, "score": pl.Float64, "loss": pl.Float64},
    )


@pytest.mark.parametrize(
    ("commits", "every", "window", "first"),
    [
        (1, 1, 1, 1),
        (2, 1, 1, 2),
        (9, 1, 3, 7),
        (299, 1, 99, 201),
        (300, 1, 100, 201),
        (600, 1, 100, 501),
        (600, 20, 100, 520),
    ],
)
def test_a_score_is_sustained_over_a_hundred_commits_or_a_third(
    commits: int, every: int, window: int, first: int
) -> None:
    versions = range(every, commits + 1, every)
    table = of([float(version) for version in versions], every=every)
    late = [version for version in versions if version >= first]
    assert learning_curve.window(table) == window
    assert learning_curve.sustained_score(table) == pytest.approx(sum(late) / len(late))


def test_a_collapsed_run_has_a_peak_but_no_sustained_score() -> None:
    fallen = of([0.2, 0.8, 0.84, 0.25, 0.25, 0.25])
    assert (learning_curve.peak(fallen), learning_curve.sustained_score(fallen)) == (0.84, 0.25)


def test_values_that_are_not_finite_give_no_sustained_score_and_no_drop() -> None:
    assert learning_curve.sustained_score(of([0.5, 0.5, None])) is None
    assert learning_curve.sustained_score(of([None, 0.5, 0.5])) == 0.5
    assert learning_curve.loss_drop(of([0.5] * 4, [1.0, 2.0, None, 1.0]), 2) is None
    assert learning_curve.loss_drop(of([0.5] * 4, [1.0, 2.0, None, 0.25]), 1) == 0.75


def test_an_empty_curve_has_no_values() -> None:
    empty = of([])
    assert (
        learning_curve.window(empty),
        learning_curve.peak(empty),
        learning_curve.sustained_score(empty),
        learning_curve.loss_drop(empty),
    ) == (
        0,
        *[None] * 3,
    )
    assert learning_curve.first_at_score(empty, 0.0) == {}


def test_a_score_is_reached_at_the_first_evaluation_at_or_over_it() -> None:
    table = of([0.1, 0.5, 0.4, 0.6])
    rows = [learning_curve.first_at_score(table, target) for target in (0.5, 0.55, 0.61)]
    assert [row.get("stamp_ns") for row in rows] == [
        2 * 10**9,
        4 * 10**9,
        None,
    ]
