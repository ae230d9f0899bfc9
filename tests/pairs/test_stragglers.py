"""Real runs drop, carry over and replace the same clients as their simulations.

`python -m bench.real.stragglers` runs every rule in every form.
"""

import pytest

import flame
from bench.real.stragglers import COMMON, RULES, broken_laws, pair_of
from flame.analysis.costs.job_table import wasted
from flame.store.rundir import RunDir
from tests.pairs.support import Harm, kill_server, parted, run_for_real, simulate

pytestmark = pytest.mark.real
COSTS = ("passes", "down_bytes", "up_bytes")


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["async_dropouts", "over_select", "carry"])
def test_an_exact_pair_with_absences_is_equal_and_has_equal_costs(rule, tmp_path):
    pair = pair_of(rule, "absences", tmp_path)
    assert (pair.verdict, broken_laws(pair)) == ("EQUAL", []), pair.explain()
    assert pair.real.frame("straggler").height
    assert wasted(RunDir(pair.real.path)) == wasted(RunDir(pair.sim.path))
    assert pair.real.curve().select(COSTS).equals(pair.sim.curve().select(COSTS))


@pytest.mark.slow
@pytest.mark.parametrize("rule", ["refill", "deadline"])
def test_a_free_run_equals_its_twin(rule, tmp_path):
    pair = pair_of(rule, "free", tmp_path)
    assert (pair.verdict, broken_laws(pair)) == ("EQUAL", []), pair.explain()


@pytest.mark.slow
def test_a_run_that_drops_stragglers_survives_the_death_of_its_server(tmp_path):
    condition = flame.Condition(**COMMON | RULES["deadline"])
    real = run_for_real(condition, tmp_path, harm := Harm(tmp_path, 4, kill_server))
    assert (real.verdict, bool(harm.notes)) == ("COMPLETED", True)
    assert parted(real, simulate(condition, tmp_path)) == []
