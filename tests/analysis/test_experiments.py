"""The measures of the five experiments, on runs so regular that their values follow by hand."""

import polars as pl
import pytest

from flame.analysis import learning_curve
from flame.analysis.comparison import comparison
from flame.analysis.costs.job_timelines import jobs_of
from flame.analysis.costs.time_breakdown import engagements
from flame.analysis.measures import MEASURES
from flame.analysis.results import read_results
from flame.analysis.run_metrics import LearningRun, loss_drop_note
from flame.analysis.statistics import Distribution, pooled
from flame.config.condition import Condition
from flame.store.rundir import RunDir
from tests.analysis.conftest import records
from tests.results.unscored import remove_last_scores

ROUNDS = {
    "clients": 3,
    "buffer_size": 3,
    "concurrency": 3,
    "loop": "sync",
    "commit": ["agg_goal"],
    "delays": {"values": [1, 2, 4]},
    "stop": {"rounds": 6},
    "eval": {"rows": 64, "initial": True},
}
"""Six rounds of 4 s, in which each client makes a forward-mode pass for each of three probes."""


@pytest.fixture(scope="module")
def made(simulate):
    return lambda **changes: LearningRun(simulate(**ROUNDS | changes))


def measured(run, *names):
    return [MEASURES[name].value(run) for name in names]


def lengths(run):
    table = engagements(run.run.condition, jobs_of(run.run).all, run.end)
    return sorted((table["end_ns"] - table["begin_ns"]) / 1e9)


@pytest.mark.slow
def test_costs_to_target_and_peak_are_those_of_whole_rounds(made):
    run = made()
    scores = run.evaluations["score"].to_list()[1:]
    rounds = 1 + scores.index(max(scores))
    assert run.to_reach(max(scores), "time") == 4 * rounds
    found = measured(run, "commits_to_peak", "time_to_peak", "passes_to_peak")
    assert found == [rounds, 4 * rounds, 9 * rounds]


@pytest.mark.slow
def test_fast_clients_wait_for_the_slowest(made):
    run = made()
    shares = sorted(tuple(each.values()) for each in run.activity.by_trainer.values())
    assert shares == [(0.25, 0.75, 0, 0), (0.5, 0.5, 0, 0), (1, 0, 0, 0)]
    assert measured(run, "busy_median", "busy_mean") == pytest.approx([0.5, 1.75 / 3])
    assert lengths(run) == [4] * 18
    assert measured(run, "server_busy", "server_busy_measured") == [None, None]


@pytest.mark.slow
def test_clients_that_are_not_selected_are_idle(made):
    run = made(clients=30, delays={"values": [2]})
    assert run.activity.shares == pytest.approx(
        {"computing": 0.1, "waiting": 0, "idle": 0.9, "away": 0}
    )
    assert run.activity.by_trainer == {}


@pytest.mark.slow
def test_the_server_is_busy_while_it_evaluates(made):
    run = made(eval={"rows": 64, "initial": True, "seconds": 1.0, "blocks": True})
    assert run.end == 30e9
    assert measured(run, "server_busy", "busy_median") == pytest.approx([0.2, 0.4])
    assert lengths(run) == [4] * 18


@pytest.mark.slow
@pytest.mark.parametrize(
    ("every", "cycles"), [("cycle", [1] * 12), ("commit", [2] * 6), ("round", [4, 8])]
)
def test_a_kept_cohort_is_engaged_until_the_next_is_drawn(made, every, cycles):
    run = made(
        clients=9,
        delays={"values": [3]},
        select={"type": "random", "every": every},
        commit=[{"type": "cap", "max": 2}],
        method={"type": "forward_gradient", "max_bins": 4},
    )
    assert lengths(run) == sorted([3 * each for each in cycles] * 3)


@pytest.mark.slow
def test_a_change_keeps_the_cohort_of_a_users_task(made):
    run = made(changes=[{"cycle": 3, "set": {"select": {"type": "random", "every": 3}}}])
    task = {"type": "gone:Task", "source": "0" * 12}
    run.run.condition = Condition.stored(run.run.condition.model_dump(mode="json") | {"task": task})
    assert lengths(run) == [4] * 9 + [12] * 3


@pytest.mark.slow
def test_an_asynchronous_client_is_engaged_for_its_own_work(made):
    run = made(
        loop="async", buffer_size=1, delays={"values": [1, 2.2, 100]}, stop={"runtime_s": 4.5}
    )
    assert lengths(run) == pytest.approx([0.4, 1, 1, 1, 1, 2.2, 2.2, 4.4])
    assert run.activity.engagement_s.unfinished == 2
    assert measured(run, "engagement_median", "engagement_p90") == [1, 4.4]


def test_unfinished_lengths_are_lower_bounds():
    assert Distribution.of([4, 1, 3, 2]).percentiles == tuple(sorted([1, 2, 3, 4] * 25))
    assert set(Distribution.of([10, 0.1], [False, True]).percentiles) == {10}
    assert Distribution.of([10, 20], [False, True]).percentiles == (10,) * 50 + (20,) * 50
    # The one that is cut at 2 gives its quarter to those of 3 and 4.
    mixed = Distribution.of([1, 2, 3, 4], [False, True, False, False])
    assert [mixed.at(percent) for percent in (25, 26, 62, 63)] == [1, 3, 3, 4]
    assert Distribution.of([]).at(50) is None
    values, shares = pooled([Distribution.of([1] * 1000), Distribution.of([2])])
    assert shares[values == 1].max() == 0.5


@pytest.mark.slow
def test_bytes_by_kind_end_with_the_last_evaluation(made):
    run = made(eval={"rows": 64, "every": 4})
    remove_last_scores(run.run.path)
    run = LearningRun(RunDir(run.run.path))
    first_four = [each for each in records(run.run.path, "comm") if each["id"] < 12 + first_id(run)]
    down, up = (
        sum(each["message_bytes"] for each in first_four if each["direction"] == way)
        for way in ("down", "up")
    )
    assert run.traffic == {"models down": down, "updates up": up}
    row = comparison({"one": [run]}).row(0, named=True)
    assert (row["down_bytes"], row["up_bytes"], row["passes"], row["time_s"]) == (down, up, 36, 16)


def first_id(run):
    return run.run.telemetry.frame("dispatch")["id"].min()


def test_the_loss_drop_starts_at_the_first_model():
    def drop(losses, **more):
        return learning_curve.loss_drop(pl.DataFrame({"version": range(5), "loss": losses}), **more)

    assert drop([2.0, 0.5, 0.5, 0.5, 0.25]) == 1.75
    assert drop([2.0, 1.9, 1.5, 1.25, 1.0]) == 1.0
    assert drop([2.0, 1.9, 1.5, 1.25, 1.0], wide=2) == 0.875
    assert drop([None, 1.9, 1.5, 1.25, 1.0]) is None


@pytest.mark.slow
def test_the_loss_drop_per_pass(made):
    run = made()
    drop = run.evaluations["loss"][0] - run.evaluations["loss"][-1]
    assert measured(run, "loss_drop", "loss_drop_per_passes") == pytest.approx([drop, drop / 54e-6])
    assert loss_drop_note([run]) is None


@pytest.mark.slow
def test_without_the_first_evaluation_the_start_is_named(made):
    exact, estimated = made(), made(eval={"rows": 64})
    first = [each for each in records(estimated.run.path, "trainer_round") if not each["version"]]
    assert estimated.first_loss.loss == pytest.approx(sum(each["loss"] for each in first) / 3)
    assert estimated.first_loss.loss == pytest.approx(exact.first_loss.loss, rel=0.1)
    local = made(eval={"rows": 64}, method={"type": "local_sgd", "lr": 0.1})
    assert local.loss_drop() == local.evaluations["loss"][0] - local.evaluations["loss"][-1]
    for run, words in ((estimated, "an estimate"), (local, "flatters slow learners")):
        [note] = read_results(run.run.path).table(metrics="loss_drop").notes
        assert "eval.initial" in note
        assert words in note
    assert comparison({"one": [estimated]})["loss_from"].to_list() == ["clients"]
