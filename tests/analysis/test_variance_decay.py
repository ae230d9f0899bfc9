"""Decay of the variance V within a bin, and alternative commit rules, compared by hand."""

import polars as pl
import pytest

from flame.analysis.run_metrics import LearningRun
from flame.analysis.variance_decay import (
    compare_rules,
    decay,
    drawn_decay,
    mean_decay,
    parse,
    reasons,
    stops,
)
from tests.analysis.conftest import records
from tests.refusals import assert_refused

V = [[0.9, 0.5, 0.45, 0.44], [0.8, 0.2], [0.9, 0.7]]
"""Three bins, the last incomplete."""


def rounds() -> pl.DataFrame:
    """Return the closed cycles of these bins, with K = 5 uploads each."""
    rows = []
    for bin, curve in enumerate(V):
        for iteration, variance in enumerate(curve):
            committed = bin < 2 and iteration == len(curve) - 1
            reason = ("cap", "natural")[bin] if committed else "keep"
            rows.append(
                (
                    len(rows),
                    0,
                    bin,
                    iteration,
                    5 * (iteration + 1),
                    variance,
                    0.3,
                    committed,
                    reason,
                )
            )
    names = [
        "cycle",
        "round",
        "bin",
        "iteration",
        "pool",
        "variance",
        "threshold",
        "committed",
        "reason",
    ]
    return pl.DataFrame(rows, schema=names, orient="row")


def test_decay_has_a_row_for_each_cycle_and_marks_complete_bins() -> None:
    table = decay(rounds())
    assert table["nth_bin"].to_list() == [0, 0, 0, 0, 1, 1, 2, 2]
    assert table["complete"].to_list() == [True] * 6 + [False] * 2
    assert table["n"].to_list() == [5, 10, 15, 20, 5, 10, 5, 10]
    assert decay(rounds(), bins=1)["variance"].to_list() == V[0]


def test_a_bin_counts_separately_in_each_lap() -> None:
    twice = pl.concat(
        [
            rounds().head(4),
            rounds().head(4).with_columns(cycle=pl.col("cycle") + 4, round=pl.lit(1, pl.Int64)),
        ]
    )
    assert decay(twice)["nth_bin"].to_list() == [0] * 4 + [1] * 4


def test_means_are_over_bins_with_that_many_iterations() -> None:
    table = mean_decay(decay(rounds()))
    assert table.select("iteration", "bins", "n").rows() == [
        (0, 3, 5.0),
        (1, 3, 10.0),
        (2, 1, 15.0),
        (3, 1, 20.0),
    ]
    falls = sorted(curve[1] / curve[0] for curve in V)
    late = [0.9 * variance / V[0][0] for variance in V[0][2:]]
    assert table["median"].to_list() == pytest.approx([0.9, 0.9 * falls[1], *late])
    assert table["low"].to_list()[:2] == pytest.approx([0.9, 0.9 * (falls[0] + falls[1]) / 2])


def test_bins_that_commit_early_leave_no_floor():
    """V is c / n in every bin, and a bin ends at 1. So the median of V itself never falls below."""
    closes = [
        (bin, n - 1, n, c / n, n == c)
        for bin, c in enumerate((2, 4, 8, 16, 400))
        for n in range(1, c + 1)
    ]
    names = ["bin", "iteration", "pool", "variance", "committed"]
    made_up = pl.DataFrame(closes, schema=names, orient="row").with_row_index("cycle")
    made_up = made_up.with_columns(round=0, threshold=1.0, reason=pl.lit("natural"))
    table = mean_decay(decay(made_up))
    assert table["median"].to_list() == pytest.approx([8 / n for n in range(1, 401)])
    drawn = drawn_decay(made_up)
    assert drawn["n"].to_list()[:25] == [*range(1, 26)]
    assert drawn.height < 100
    assert drawn["n"][-1] > 400 / 1.05
    assert (drawn["median"] * drawn["n"]).to_list() == pytest.approx([8] * drawn.height, rel=1e-5)


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ("cap,max=2", [(1, 10, 0.5, "cap"), (1, 10, 0.2, "cap")]),
        ("cap,max=3", [(2, 15, 0.45, "cap"), (1, 10, 0.2, "open")]),
        ("variance,threshold=0.48", [(2, 15, 0.45, "natural"), (1, 10, 0.2, "natural")]),
        # a drop of 10 % from 0.5 to 0.45 is under 15 %; one of 44 % is not
        ("plateau,patience=1,eps=0.15", [(2, 15, 0.45, "plateau"), (1, 10, 0.2, "open")]),
        (
            "variance,threshold=0.3;plateau,patience=1,eps=0.05",
            [(3, 20, 0.44, "plateau"), (1, 10, 0.2, "natural")],
        ),
        ("plateau,patience=3,eps=0.9", [(3, 20, 0.44, "plateau"), (1, 10, 0.2, "open")]),
    ],
)
def test_other_rules_stop_where_expected(
    rules: str, expected: list[tuple[int, int, float, str]]
) -> None:
    assert (
        stops(decay(rounds()), parse(rules)).select("iteration", "n", "variance", "reason").rows()
        == expected
    )


def test_rules_are_compared_over_the_same_complete_bins() -> None:
    table = compare_rules(
        decay(rounds()), {name: parse(name) for name in ("cap,max=2", "cap,max=3")}
    )
    assert table.drop("mean_variance").rows() == [
        ("cap,max=2", 2, 1, 1, 0, 1.0),
        ("cap,max=3", 2, 1, 0, 1, 2.0),
    ]


def test_the_rules_of_a_run_stop_its_bins_where_it_did(plain: LearningRun) -> None:
    rules = plain.run.condition.commit
    found = stops(decay(plain.rounds), rules)
    commits = [each for each in records(plain.run.path, "agg_round") if each["committed"]]
    assert found["iteration"].to_list() == [each["at"]["iteration"] for each in commits]
    assert found["reason"].to_list() == [each["reason"] for each in commits]
    counts = dict(reasons(plain.rounds).iter_rows())
    assert counts == {
        name: sum(each["reason"] == name for each in records(plain.run.path, "agg_round"))
        for name in counts
    }
    assert sum(counts.values()) == 25


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("", "commit"),
        ("plato", "`plateau`"),
        ("cap,20", "`20`"),
        ("cap,max=0", "`commit.0.max`"),
        ("cap,maxi=3", "`commit.0.maxi`"),
    ],
)
def test_invalid_rules_are_refused(text: str, name: str) -> None:
    assert_refused(lambda: parse(text), name)
