"""`at_best_validation` is the test score where the validation score was best."""

import polars as pl
import pytest

import flame
from flame.analysis.run_metrics import LearningRun
from flame.launch.results.export_command import export_curves
from flame.store.rundir import RunDir
from tests.results.forecasting import Declared

MEASURE = "at_best_validation"
EVAL = {"validation": 0.2, "held_out": 0.2, "initial": True}


class OwnScore(flame.Algorithm):
    def evaluate(self, server):
        return {"score": 0.5}


def run_of(folder, **settings):
    shared = {
        "clients": 4,
        "buffer_size": 2,
        "concurrency": 2,
        "eval": EVAL,
        "stop": {"rounds": 12},
    }
    return flame.run(flame.Condition(**shared | settings), runs=folder)


def by_hand(run, chosen_by, tested, sign):
    best = found = None
    for rounds, validated, score in run.curve().select("rounds", chosen_by, tested).rows():
        if rounds and validated is not None and (best is None or sign * validated > best):
            best, found = sign * validated, score
    return found


@pytest.mark.parametrize(("sign", "wanted"), [(1, 0.3), (-1, 0.2)])
def test_the_earliest_trained_evaluation_wins_and_undefined_ones_do_not(tmp_path, sign, wanted):
    learned = LearningRun(RunDir(run_of(tmp_path, baseline="fedavg", stop={"rounds": 5}).path))
    learned.sign = sign
    learned.curve = learned.curve.with_columns(
        validation_score=pl.Series([sign * 9.0, None, 0.4, 0.7, 0.7, 0.4]),
        score=pl.Series([0.0, 0.1, 0.2, 0.3, 0.4, 0.5]),
    )
    assert learned.at_best_validation() == wanted


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "columns", "sign"),
    [
        ({"baseline": "fedbuff"}, ("validation_score", "score"), 1),
        ({"baseline": "fedavg", "task": Declared()}, ("validation_score", "score"), -1),
        ({"baseline": "ditto"}, ("personal_validation", "held_out"), 1),
    ],
)
def test_runs_and_curve_files_have_the_value_by_hand(tmp_path, settings, columns, sign):
    run = run_of(tmp_path / "runs", **settings)
    [*export_curves([run.path], tmp_path / "curves")]
    for results in (flame.open_runs(run), flame.open_runs(tmp_path / "curves")):
        table = results.table(metrics=MEASURE)
        assert table.frame[f"{MEASURE}_mean"][0] == by_hand(run, *columns, sign)
        assert results._runs[0].direction_of(MEASURE) == sign
        assert ("held-out" in table.markdown().splitlines()[0]) == ("held_out" in columns)


@pytest.mark.slow
@pytest.mark.parametrize(
    "settings",
    [
        {"baseline": "fedavg", "eval": {}},
        {"baseline": "ditto", "eval": {"validation": 0.2}},
        {"method": OwnScore(), "task": Declared()},
    ],
)
def test_without_both_scores_of_one_model_a_note_says_what_is_needed(tmp_path, settings):
    table = flame.open_runs(run_of(tmp_path, **settings)).table(metrics=MEASURE)
    assert table.cells()[1][-1] == "-"
    assert any(f"1 of 1 runs lack `{MEASURE}`" in note for note in table.notes)


def test_an_early_but_low_peak_is_not_bold(tmp_path):
    for lr in (1e-9, 0.1):
        run_of(tmp_path, baseline="fedavg", method={"lr": lr}, stop={"rounds": 4})
    table = flame.open_runs(tmp_path).table(metrics=["peak", "time_to_peak"], bold=True)
    assert table.frame["time_to_peak_mean"].arg_min() == table.frame["peak_mean"].arg_min()
    rows = (row.split("|")[-3:-1] for row in table.markdown().splitlines()[2:4])
    assert [["**" in cell for cell in row] for row in rows] == [[False, False], [True, False]]
    assert not any("direction" in note for note in table.notes)


@pytest.mark.slow
def test_beside_personal_models_all_rows_are_tested_on_held_out_samples(tmp_path):
    shared, own = (run_of(tmp_path, baseline=name) for name in ("fedavg", "ditto"))
    table = flame.open_runs(tmp_path).table(metrics=MEASURE)
    found = dict(table.frame["baseline", f"{MEASURE}_mean"].rows())
    assert found == {
        "fedavg": by_hand(shared, "validation_score", "held_out", 1),
        "ditto": by_hand(own, "personal_validation", "held_out", 1),
    }
    assert found["fedavg"] != by_hand(shared, "validation_score", "score", 1)
    assert "held-out accuracy at best validation" in table.markdown()


class OwnError(flame.Algorithm):
    def evaluate(self, server):
        return {"score": server.score() + 1}


@pytest.mark.slow
def test_an_own_validation_score_chooses_no_held_out_score(tmp_path):
    own = run_of(tmp_path, method=OwnError(), task=Declared())
    alone = flame.open_runs(own).table(metrics=MEASURE)
    assert alone.frame[f"{MEASURE}_mean"][0] == by_hand(own, "validation_score", "score", -1)
    run_of(tmp_path, baseline="ditto", task=Declared())
    table = flame.open_runs(tmp_path).table(metrics=MEASURE)
    assert table.frame[f"{MEASURE}_mean"].null_count() == 1
    assert any(f"1 of 2 runs lack `{MEASURE}`" in note for note in table.notes)
