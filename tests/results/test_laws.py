"""The laws of results hold on random studies. `python -m bench.faults.studies` draws more."""

import pytest

from bench.faults import studies

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", [0, 6])
def test_a_tunings_winner_is_the_best_of_all_points(seed):
    studies.hold(studies.the_best_point_wins, seed)


@pytest.mark.parametrize("seed", [0, 5])
def test_a_runs_number_is_the_same_in_tables_figures_and_the_portal(seed):
    studies.hold(studies.a_number_is_the_same_everywhere, seed)


@pytest.mark.parametrize("seed", [0, 3])
def test_seeds_give_the_same_rows_in_any_order(seed):
    studies.hold(studies.the_order_of_seeds_changes_no_row, seed)
