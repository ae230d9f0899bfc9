"""What a run has spent by each evaluation, compared with sums over its records."""

from collections.abc import Callable

import pytest

from flame.analysis.costs.learning_efficiency import costs_to, productivity, ratio
from flame.analysis.costs.ledger import CostLedger
from flame.analysis.run_metrics import NOTHING, CostSoFar, LearningRun
from flame.config import Condition, World
from flame.launch.run import run as run_flame
from flame.store.rundir import RunDir
from tests.analysis.conftest import PLAIN, records


@pytest.mark.slow
def test_the_curve_agrees_with_what_was_spent_by_then(plain: LearningRun) -> None:
    last_closes = plain.rounds.unique("stamp_ns", keep="last").filter("committed")
    assert last_closes.height > 2
    totals = CostLedger(plain.run, plain.rounds).totals()
    for version in last_closes["model_version"]:
        row = plain.curve.filter(version=version + 1).row(0, named=True)
        spent = CostSoFar.of(
            totals.filter(plain.rounds["stamp_ns"] <= row["stamp_ns"]).to_dicts()[-1]
        )
        assert (spent.passes, spent.down, spent.up) == (
            row["passes"],
            row["down_bytes"],
            row["up_bytes"],
        )
        assert spent.compute_s == pytest.approx(row["compute_s"])


@pytest.mark.slow
def test_laps_end_where_the_round_changes(simulate: Callable[..., RunDir]) -> None:
    learned = LearningRun(simulate(method=PLAIN["method"] | {"max_bins": 3}, stop={"rounds": 10}))
    commits = [each for each in records(learned.run.path, "agg_round") if each["committed"]]
    ends = [
        (one["at"]["round"], one["at"]["model_version"] + 1, one["stamp_ns"] / 1e9)
        for one in commits[2::3]
    ]
    assert len(ends) == 3
    assert learned.laps.select("lap", "commits", "time_s").rows() == [
        (lap, commits, pytest.approx(at)) for lap, commits, at in ends
    ]


@pytest.mark.slow
def test_without_full_telemetry_costs_are_absent_and_not_zero(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    condition = Condition.model_validate(PLAIN | {"stop": {"cycles": 8}})
    low = LearningRun(
        RunDir(
            run_flame(condition, World(level="summary"), runs=tmp_path_factory.mktemp("low")).path
        )
    )
    assert low.curve.height
    for name in ("passes", "down_bytes", "up_bytes", "bytes", "compute_s"):
        assert low.curve[name].null_count() == low.curve.height
    assert low.whole_cost == NOTHING
    assert low.curve["uploads"].null_count() == 0
    gain = productivity(low)
    assert (gain.per_million_passes, gain.per_gb, gain.per_compute_h) == (None, None, None)
    assert gain.loss_drop is not None


@pytest.mark.slow
def test_productivity_is_the_drop_over_the_cost_of_the_last_evaluation(plain: LearningRun) -> None:
    jobs, comm = (records(plain.run.path, kind) for kind in ("trainer_round", "comm"))
    version = plain.evaluations["version"][-1]
    within, sent = (
        {
            each["id"]
            for each in records(plain.run.path, kind)
            if each["at"]["model_version"] < version
        }
        for kind in ("accepted", "dispatch")
    )
    passes = sum(job["passes"] for job in jobs if job["id"] in within)
    closes = plain.rounds.filter(plain.rounds["model_version"] < version)
    passes += closes["unreported_passes"].sum()
    hours = sum(job["phases"]["compute"] for job in jobs if job["id"] in within) / 3600
    counted = {"up": within, "down": sent}
    total = sum(each["message_bytes"] for each in comm if each["id"] in counted[each["direction"]])
    gain = productivity(plain, 3)
    drop = plain.first_loss.loss - sum(plain.evaluations["loss"].to_list()[-3:]) / 3
    assert sum(plain.traffic.values()) == total
    assert gain.loss_drop == pytest.approx(drop)
    assert gain.per_million_passes == pytest.approx(drop / passes * 1e6)
    assert gain.per_gb == pytest.approx(drop / total * 1e9)
    assert gain.per_compute_h == pytest.approx(drop / hours)
    assert gain.device == "cpu"


def test_a_ratio_without_costs_is_absent() -> None:
    assert [ratio(1.0, 0), ratio(None, 2), ratio(1.0, None), ratio(3.0, 2)] == [
        None,
        None,
        None,
        1.5,
    ]


def test_a_target_that_was_never_reached_has_no_cost(plain: LearningRun) -> None:
    score = max(plain.evaluations["score"])
    near, never = (costs_to(plain, target, "score") for target in (score, 1.01))
    assert near["passes"] == plain.curve.filter(score=score)["passes"][0] > 0
    assert list(never.values()) == [1.01, None, None, None, None]
