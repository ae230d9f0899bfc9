"""The cost of a model doesn't depend on what its run did afterwards."""

from dataclasses import replace

import pytest

import flame
from flame.analysis.costs import ledger
from flame.analysis.run_metrics import LearningRun
from flame.cumulative_costs import COSTS, COUNT, OPTIONAL, CumulativeCost
from flame.errors import ConfigError
from flame.methods import LocalSgd
from flame.store.rundir import RunDir

pytestmark = pytest.mark.slow

SMALL = {"task": {"type": "toy", "features": 4, "samples": 24}, "clients": 10, "buffer_size": 3}
UNEQUAL = {"delays": {"values": [1, 2, 3]}}
BUFFERED = UNEQUAL | {"baseline": "fedbuff", "concurrency": 6}
KINDS = {
    "rounds": {"baseline": "fedavg", "concurrency": 3},
    "equal dues": BUFFERED,
    "slow evaluation": BUFFERED | {"eval": {"seconds": 2.5, "blocks": False}},
    "arrival order": BUFFERED | {"commit_order": "arrival", "pacing": "relative"},
    "a client leaves": BUFFERED | {"concurrency": 10, "population": {"leaves": {"t2": 0.5}}},
    "questions": UNEQUAL | {"baseline": "power_of_choice", "concurrency": 3},
    "dropped stragglers": UNEQUAL | {"baseline": "oort", "concurrency": 5},
    "carried stragglers": UNEQUAL | {"baseline": "refl", "concurrency": 5},
}
MODELLED = [cost.column for cost in COSTS if cost.column != "compute_s" and not cost.is_optional]


class Logging(LocalSgd):
    def work(self, task, given):
        return replace(super().work(task, given), metrics={"number": given.number})


def simulate(runs, rounds, kind):
    condition = flame.Condition(**SMALL | KINDS[kind], stop={"rounds": rounds})
    return flame.run(condition, runs=runs)


@pytest.mark.parametrize("kind", KINDS)
def test_a_shorter_run_has_the_first_costs_of_a_longer_one(tmp_path, kind):
    long = simulate(tmp_path, 8, kind).curve().select(MODELLED)
    for rounds in (1, 2, 4):
        short = simulate(tmp_path, rounds, kind).curve().select(MODELLED)
        assert short.rows() == long.head(rounds).rows()
    assert all(long[name].is_sorted() and long[name][0] > 0 for name in ("passes", "bytes"))


@pytest.mark.parametrize("kind", ["equal dues", "slow evaluation", "carried stragglers"])
def test_a_shorter_run_has_the_first_scores_and_numbers_of_its_clients(tmp_path, kind):
    settings = SMALL | KINDS[kind] | {"method": Logging(steps=1)}
    scoring = {"held_out": 0.25, "held_out_after": "assignment"}
    settings["eval"] = settings.get("eval", {}) | scoring

    def columns(rounds):
        run = flame.run(flame.Condition(**settings, stop={"rounds": rounds}), runs=tmp_path)
        return run.curve().select("held_out", "train_number").rows()

    long = columns(6)
    assert all(None not in row for row in long)
    for rounds in (1, 3):
        assert columns(rounds) == long[:rounds]


def test_a_declared_cost_is_a_column_if_the_run_has_recorded_it(tmp_path, monkeypatch):
    def declared(column, field, total):
        amounts = (f"trainer_round.{field}",)
        return CumulativeCost(column, column, COUNT, amounts, total, needs="a test")

    more = (
        declared("seen", "samples", "sum"),
        declared("longest", "delay_ns", "max"),
        declared("unknown", "held_out", "sum"),
    )
    monkeypatch.setattr(ledger, "COSTS", (*COSTS, *more))
    for cost in more:
        monkeypatch.setitem(OPTIONAL, cost.column, cost.needs)
    run = simulate(tmp_path, 2, "rounds")
    work = run.frame("trainer_round").sort("id")
    learned = LearningRun(RunDir(run.path))
    assert learned.curve["seen"].to_list() == [work["samples"].head(n).sum() for n in (3, 6)]
    assert learned.curve["longest"].to_list() == [work["delay_ns"].head(n).max() for n in (3, 6)]
    with pytest.raises(ConfigError, match="hasn't recorded `unknown`"):
        learned.check_recorded("unknown")
