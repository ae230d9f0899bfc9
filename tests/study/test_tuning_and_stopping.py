"""Tuning, early stops and sparse evaluations work together."""

from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

import flame
from flame.cli import app
from flame.store.provenance import origin_of
from flame.store.rundir import RunDir
from tests.refusals import assert_refused
from tests.results.forecasting import Declared

SHARED = {
    "clients": 4,
    "buffer_size": 2,
    "concurrency": 2,
    "eval": {"validation": 0.3},
    "seeds": [1],
}
RATES = {"grid": {"method.lr": [0.003, 0.1]}}
TARGET = {"at_least": 0.6, "window": 1}
ON_TESTS = {"validation": 0}
RULE = {"type": "saturation", "warm_up": 0, "patience": 1, "horizon": 1, "stall": 1}


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("FLAME_CORES", "1")


def study(algorithm="fedavg", tune=(), **more):
    settings = {**SHARED, "stop": {"rounds": 7}, "tune": RATES | dict(tune), **more}
    return flame.experiment(algorithm, **settings)


def trials(runs="runs"):
    return flame.open_runs(runs, run_set="custom-tuning")


def dry_run(**main):
    main = {**SHARED, "baselines": ["fedavg", "ditto"], "tune": RATES, **main}
    Path("experiments.yaml").write_text(yaml.safe_dump({"run_sets": {"main": main}}))
    return CliRunner().invoke(app, ["run", "main", "--dry-run"], env={"COLUMNS": "300"})


@pytest.mark.slow
def test_points_that_their_target_has_ended_get_one_note_and_no_warning():
    stop = {"rounds": 30, "target": TARGET}
    results = study(["fedavg", "fedprox"], stop=stop)
    assert trials().finals()["verdict"].to_list() == ["CONVERGED"] * 4
    by_cost = study(stop=stop, tune={"by": "rounds", "target": 0.6}, run_set="cost")
    counts = {results: 1, trials().best(): 1, by_cost: 0, trials().best("rounds"): 0}
    for each, count in counts.items():
        assert sum("about one score" in note for note in each.table().notes) == count


@pytest.mark.slow
@pytest.mark.parametrize("every", [1, 7])
def test_a_tuning_by_a_cost_notes_if_unscored_rounds_could_change_its_winner(every):
    evaluation = {"validation": 0.3, "every": every}
    notes = study(tune={"by": "rounds", "target": 0.6}, eval=evaluation).table().notes
    assert any("could change a winner" in note for note in notes) == (every > 1)


@pytest.mark.slow
@pytest.mark.parametrize("early", [{"target": TARGET}, {"rule": RULE, "rule_reads": "test"}])
def test_only_a_difference_that_the_user_wrote_is_named(early):
    stop = {"rounds": 3, **early}
    assert "differs" not in dry_run(stop=stop).output
    # Tuning on validation rows drops the guard of both.
    named = dry_run(stop=stop, override={"ditto": {"stop": {"stall": {"window_s": 9}}}})
    assert (named.exit_code, "`stop` differs" in named.output) == (0, True)


@pytest.mark.slow
def test_every_hides_no_difference_that_the_user_wrote():
    override, tune = {"ditto": {"eval": {"every": 2}}}, RATES | {"every": 3}
    named = dry_run(stop={"rounds": 3}, override=override, tune=tune)
    assert (named.exit_code, "`eval` differs" in named.output) == (0, True)


@pytest.mark.slow_except("fedavg-3")
@pytest.mark.parametrize(
    ("algorithm", "every", "metric"),
    [
        ("fedavg", 3, "validation_score"),
        ("fedavg", 9, "validation_score"),
        ("fedbuff", 3, "validation_score"),
        ("ditto", 3, "personal_validation"),
    ],
)
def test_a_sparse_grid_has_the_last_scores_of_a_dense_one(algorithm, every, metric):
    evaluation = {"validation": 0.3, "held_out": 0.2, "seconds": 0.5}
    dense = study(algorithm, eval=evaluation, runs="dense")
    sparse = study(algorithm, {"every": every}, eval=evaluation)
    assert trials()[0].curve()["rounds"].to_list() == [*range(every, 7, every), 7]
    assert trials().finals()[metric].equals(trials("dense").finals()[metric])
    assert sparse[0].curve()["score"].equals(dense[0].curve()["score"])
    assert sparse.table().notes == dense.table().notes


@pytest.mark.slow
def test_a_grid_with_only_a_final_evaluation_is_still_ranked_on_validation_rows():
    notes = study(tune={"every": 9}, eval={"validation": 0.3, "rows": 64}).table().notes
    assert notes[0].startswith("tuned by validation accuracy")


class OwnScore(flame.Algorithm):
    def evaluate(self, server):
        return {"score": 0.5}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*(test set|ties with|edge of)")
def test_a_grid_with_only_a_final_evaluation_is_ranked_by_an_algorithms_own_score():
    evaluation = {"validation": 0.3, "rows": 8}
    notes = study(OwnScore, {"every": 9}, task=Declared(), eval=evaluation).table().notes
    assert notes[0].startswith("tuned by score")


@pytest.mark.parametrize(
    ("tune", "more", "said"),
    [
        ({"by": "time", "target": 0.8}, {}, "`tune.target`"),
        ({}, {"stop": {"rounds": 7, "target": TARGET}}, "`stop.target`"),
        ({}, {"stop": {"rounds": 7, "rule": RULE}}, "`stop.rule`"),
        ({}, {"stop": {"rounds": 7, "stall": {"window_s": 9}}, "eval": ON_TESTS}, "`stop.stall`"),
        ({}, {"eval": {"blocks": True, "seconds": 1}}, "`eval.blocks`"),
        ({"grid": {"eval.every": [1, 2]}}, {}, "`tune.grid`"),
        ({"by": "server_loss"}, {}, "`tune.by`"),
        *(({"every": every}, {}, "a number of rounds") for every in (0, 2.5, True, "3")),
    ],
)
def test_every_is_refused_where_evaluations_decide(tune, more, said):
    assert_refused(lambda: study(tune={"every": 3} | tune, **more), said)
    assert not Path("runs").exists()


@pytest.mark.slow_except("CONVERGED")
@pytest.mark.parametrize(
    ("verdict", "early"),
    [
        ("CONVERGED", {"target": TARGET}),
        ("STOPPED_EARLY", {"rule": RULE}),
        ("STALLED", {"stall": {"window_s": 1e-6, "on": "score", "min_delta": 1}}),
    ],
)
def test_a_higher_limit_extends_a_seed_that_has_ended_early(verdict, early):
    [short], [longer] = (
        flame.experiment("fedavg", stop={"rounds": rounds, **early}, **SHARED) for rounds in (9, 18)
    )
    assert short.verdict == longer.verdict == verdict
    assert origin_of(RunDir(longer.path)).extends == short.path.name
    assert longer.curve()["score", "compute_s"].equals(short.curve()["score", "compute_s"])
