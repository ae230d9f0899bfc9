"""A table claims no more than its runs have observed, and says what is missing."""

from dataclasses import replace
from math import inf

import numpy as np
import polars as pl
import pytest
from typer.testing import CliRunner

import flame
from flame.analysis.results import Results
from flame.cli import app
from flame.launch.results.export_command import export_curves
from tests.figures.reading import drawn, words
from tests.portal.asking import compared
from tests.refusals import assert_refused
from tests.results.seeing_less import LIMIT, breaches, made_up, moulds, seen
from tests.results.unscored import remove_last_scores

ROUNDS = np.arange(1, 21)


@pytest.fixture(autouse=True)
def empty_folder(tmp_path, monkeypatch):
    """Each table would read the checkout's experiments.yaml for the notes of its baselines."""
    monkeypatch.chdir(tmp_path)


@pytest.fixture(scope="module")
def arms(tmp_path_factory):
    return moulds(tmp_path_factory.mktemp("runs"))


def study(arms, *, gains=(0.05, 0.08), prices=(1, 1), seeds=(1, 2), **less):
    """In each round of FedAvg and FedProx, the score rises by a gain, and the time by a price."""
    return Results(
        [
            seen(made_up(mould, gain * ROUNDS, price * ROUNDS, seed), **less)
            for mould, gain, price in zip(arms, gains, prices, strict=True)
            for seed in seeds
        ]
    )


def interval(table, key):
    return table.frame.select(key, f"{key}_low", f"{key}_high").row(1)


def on_gaps(table):
    notes = [note for note in table.notes if "unscored" in note]
    assert len(notes) <= 1
    return "".join(notes)


@pytest.mark.parametrize("seed", range(20))
def test_a_table_that_has_seen_less_claims_nothing_else(arms, seed):
    assert not breaches(arms, seed)


@pytest.mark.parametrize(
    ("every", "window", "reference", "own"),
    [  # FedAvg has 0.62 from round 13 on, and FedProx from round 8 on
        (1, 1, (13, 13), (8, 8)),
        (1, 3, (15, 15), (10, 10)),
        (5, 1, (11, 15), (6, 10)),
        (5, 2, (12, 20), (7, 15)),
        (10, 1, (11, 20), (1, 10)),
    ],
)
def test_an_interval_holds_each_cost_that_unscored_rounds_allow(
    arms, every, window, reference, own
):
    results = study(arms, prices=(3, 2), every=every)
    theirs, its = 3 * np.array(reference), 2 * np.array(own)
    options = {"metrics": "time", "versus": "fedavg", "window": window}
    factors = interval(results.table(0.62, speedup=True, **options), "time_to_target_speedup")
    assert factors == pytest.approx((theirs[1] / its[1], theirs[0] / its[1], theirs[1] / its[0]))
    gaps = interval(results.table(0.62, **options), "time_to_target_diff")
    assert gaps == pytest.approx((its[1] - theirs[1], its[0] - theirs[1], its[1] - theirs[0]))


def test_the_interval_within_a_budget_holds_the_scores_up_to_the_next_evaluation(arms):
    table = study(arms, prices=(1, 2), every=5).table(budget={"time": 14}, versus="fedavg")
    # FedAvg was scored at 0.5 and then 0.75, and FedProx at 0.4 and then 0.8.
    assert interval(table, "score_diff") == pytest.approx((-0.1, 0.4 - 0.75, 0.8 - 0.5))


def test_no_interval_within_a_budget_holds_a_cost_beyond_it(arms):
    options = {"budget": {"time": 14}, "versus": "fedavg", "metrics": "time"}
    table = study(arms, prices=(1, 2), every=5).table(**options)
    assert interval(table, "time_diff") == pytest.approx((0, 10 - 14, 14 - 10))


def test_a_row_without_an_evaluation_within_the_budget_could_be_the_best(arms):
    table = study(arms, gains=(0.01, 0.08), prices=(1, 2), every=5).table(
        budget={"time": 9}, bold=True
    )
    assert "could move a bold mark" in on_gaps(table)


def test_memory_is_that_of_the_earlier_evaluation_or_the_first(arms):
    run = seen(made_up(arms[0], 0.05 * ROUNDS, ROUNDS), every=5)
    run = replace(run, curve=run.curve.with_columns(peak_bytes=100 * pl.col("commits")))
    assert run.reaching(0.62).span("peak_bytes") == (1000, 1500)
    assert run.reaching(0.1).span("peak_bytes") == (500, 500)


def test_a_bound_has_a_lower_end_and_a_single_seed_no_interval(arms):
    options = {"metrics": "time", "versus": "fedavg", "speedup": True}
    table = study(arms, every=5).table(1.1, **options)
    assert table.cells()[2][-1] == "> 1.33× (1.33, inf)"
    assert interval(table, "time_to_target_speedup") == (20 / 15, 20 / 15, inf)
    assert study(arms, every=5, seeds=[1]).table(1.1, **options).cells()[2][-1] == "> 1.33×"


def test_a_reference_that_was_at_the_target_too_briefly_may_have_reached_it(arms):
    table = study(arms, every=5).table(0.77, "time", versus="fedavg", speedup=True, window=2)
    assert table.cells()[1][-1] == "never"  # only round 20 shows it; 16 and 17 would have
    assert interval(table, "time_to_target_speedup") == pytest.approx((20 / 15, 17 / 15, inf))
    assert "hide a reached target" in on_gaps(table)


@pytest.mark.parametrize(
    ("every", "window", "earliest"), [(5, 2, 7), (5, 9, 14), (5, 10, None), (1, 4, None)]
)
def test_a_streak_that_broke_off_may_have_been_long_enough(arms, every, window, earliest):
    scores = np.where(abs(ROUNDS - 10) <= 1, 0.9, 0.5)  # at the target in the rounds 9 to 11
    run = seen(made_up(arms[0], scores, ROUNDS), every)
    table = Results([run]).table(0.8, "time", window=window)
    assert table.cells()[1][-1] == "never"
    assert run.reaching(0.8, window=window).earliest == earliest
    assert ("hide a reached target" in on_gaps(table)) == bool(earliest)


@pytest.mark.parametrize(
    ("less", "options", "said"),
    [
        ({}, {"target": 0.62, "window": 3, "bold": True}, ""),
        ({"every": 2}, {"target": 0.62, "bold": True}, ""),
        (
            {"every": 5},
            {"target": 0.62},
            "could hide that a run reached the target in up to 40 % fewer rounds"
            " (or still fewer, if its score is noisy)",
        ),
        ({"every": 5}, {"target": 2}, ""),
        ({"every": 3}, {"target": 2}, "could hide a reached target"),
        ({"every": 3, "verdict": "DIVERGED"}, {"target": 2}, ""),
        ({}, {"budget": {"time": 2.9}, "bold": True}, ""),
        ({"every": 5}, {"budget": {"rounds": 10}, "bold": True}, ""),
        ({"every": 5}, {"budget": {"time": 11}}, ""),
        ({"every": 5}, {"budget": {"time": 12.5}}, "take up to 20 % of the budget"),
        ({"every": 5}, {"budget": {"time": 100}}, ""),
    ],
)
def test_one_note_says_how_much_is_unscored(arms, less, options, said):
    note = on_gaps(study(arms, **less).table(**options))
    assert note.removeprefix("unscored rounds ").partition(";")[0] == said


@pytest.mark.parametrize("sign", [1, -1])
@pytest.mark.parametrize(
    ("every", "target", "dip", "is_noted"),
    [
        (2, 0.81, 0.13, True),  # round 16 lacks 0.01, and the other run falls by 0.03
        (2, 0.81, 0.05, False),
        (2, 0.85, 0.13, False),
        (1, 0.81, 0.13, False),
        (2, 1.01, 0.13, True),
    ],
)
def test_a_near_miss_is_noted_if_any_score_falls_by_more(arms, sign, every, target, dip, is_noted):
    curves = 0.05 * ROUNDS, 0.05 * ROUNDS - dip * (ROUNDS == 4)
    runs = [
        seen(made_up(arms[0], sign * scores, ROUNDS, seed, sign=sign), every)
        for seed, scores in enumerate(curves)
    ]
    assert ("scores also fall" in on_gaps(Results(runs).table(sign * target))) == is_noted


@pytest.mark.parametrize("layout", [{"bold": True}, {"columns": "task"}])
@pytest.mark.parametrize(
    "options",
    [{"target": 0.89, "metrics": "time"}, {"budget": {"time": 19}}, {"metrics": "sustained"}],
)
def test_a_close_bold_mark_is_noted_however_few_rounds_are_unscored(arms, options, layout):
    close, clear = (study(arms, gains=(0.05, gain), every=2) for gain in (0.051, 0.08))
    assert on_gaps(close.table(**options, **layout)).startswith("unscored rounds could move a bold")
    assert not on_gaps(close.table(**options))
    assert not on_gaps(clear.table(**options, **layout))
    assert not on_gaps(study(arms, gains=(0.05, 0.051)).table(**options, **layout))


@pytest.mark.parametrize("verdict", ["CONVERGED", "STOPPED_EARLY"])
def test_runs_that_were_stopped_say_so_once(arms, verdict):
    results = study(arms, until=7, every=2, verdict=verdict)
    assert results.table(0.9, "time").cells()[1][-1] == "stopped"
    later, stopped = (note for note in results.table().notes if "of 4 runs" in note)
    assert stopped.startswith("4 of 4 runs were stopped before their limit, after 7 rounds,")
    assert later.startswith("4 of 4 runs were last evaluated before their end, as at round 6 of 7")
    for options in ({"target": 0.2, "metrics": "time"}, {"budget": {"rounds": 4}}):
        assert not any("stopped" in note for note in results.table(**options).notes)


def test_a_cost_that_was_not_recorded_is_no_missed_target(arms):
    run = made_up(arms[0], 0.05 * ROUNDS, ROUNDS)
    results = Results([replace(run, curve=run.curve.with_columns(timed_up_bytes=None))])
    assert [results.table(target, "uplink").cells()[1][-1] for target in (0.5, 2)] == ["-", "never"]


def test_a_run_that_converges_at_its_limit_was_not_stopped_before_it(arms):
    run = made_up(arms[0], np.linspace(0, 1, LIMIT), range(LIMIT), verdict="CONVERGED")
    assert not Results([run]).table().notes
    sooner = seen(run, until=20)
    assert Results([sooner]).table().notes
    assert (
        not Results([replace(sooner, settings={**run.settings, "stop.runtime_s": 19})])
        .table()
        .notes
    )


@pytest.mark.parametrize(
    ("options", "signs"),
    [
        ({"target": 0.6, "metrics": "time", "speedup": True}, ["×"]),
        ({"target": 1.1, "metrics": ["score", "time"], "speedup": True}, ["+, -", "×", ">"]),
        ({"target": 0.6, "metrics": "time"}, ["+, -"]),
        ({"target": 9, "metrics": "time", "speedup": True}, []),
    ],
)
def test_a_table_explains_only_the_signs_that_it_has(arms, options, signs):
    notes = " ".join(study(arms).table(versus="fedavg", **options).notes)
    assert [sign for sign in ("+, -", "×", ">") if f"{sign}:" in notes] == signs
    assert ("`baseline=fedavg`" in notes) == bool(signs)


def test_the_portal_has_the_tables_word(tmp_path):
    stop = {"rounds": 5, "target": {"at_least": 0.01, "window": 1}}
    run = flame.run(flame.Condition(baseline="fedavg", stop=stop), runs=tmp_path)
    word = flame.open_runs(run).table(0.99, "time").cells()[1][-1]
    assert word == compared(run.path).targets(0.99)["rows"][0]["cells"][1] == "stopped"


@pytest.mark.slow
@pytest.mark.parametrize("final", [False, True])
def test_curve_files_have_the_intervals_and_notes_of_their_runs(tmp_path, final):
    results = flame.experiment(
        ["fedavg", "fedbuff"],
        seeds=[1, 2],
        runs=tmp_path / "runs",
        delays={"lognormal": {}},
        eval={"every": 4, "seconds": 3.0, "initial": True, "final": final},
        stop={"rounds": 50, "target": {"at_least": 0.7, "window": 1}},
    )
    [*export_curves([tmp_path / "runs"], tmp_path / "curves")]
    of_runs, of_files = (
        each.table(0.7, ["score", "time"], versus="fedavg", speedup=True, bold=True)
        for each in (results, flame.open_runs(tmp_path / "curves"))
    )
    assert of_files.frame.sort("baseline").equals(of_runs.frame)
    assert of_files.notes == of_runs.notes
    assert on_gaps(of_runs)
    assert any("stopped before their limit" in note for note in of_runs.notes)


@pytest.mark.slow
def test_a_budget_of_privacy_takes_the_last_evaluation_within_it(tmp_path):
    shared = {"baseline": "fedavg", "stop": {"rounds": 6}, "eval": {"initial": True}}
    private = flame.Condition(aggregate={"type": "dp", "noise_multiplier": 2}, **shared)
    run = flame.run(private, runs=tmp_path)
    epsilons, scores = run.curve().filter(pl.col("rounds") > 0).select("epsilon", "score")
    limit = (epsilons[2] + epsilons[3]) / 2
    table = flame.open_runs(run).table(budget={"epsilon": limit})
    assert table.frame["score_mean"][0] == scores[2]
    assert table.cells()[0][-1] == f"accuracy within epsilon {limit:g}"
    plain = flame.open_runs(flame.run(flame.Condition(**shared), runs=tmp_path))
    assert_refused(lambda: plain.table(budget={"epsilon": 1}), "`aggregate: dp`")


EXPERIMENTS = """
run_sets:
  mine: {task: toy, eval: {every: 5}, stop: {rounds: 20, target: {at_least: 0.1, window: 1}},
         baselines: [fedavg], seeds: [1]}
sweeps:
  rates: {run_set: mine, grid: {method.lr: [0.02, 0.03]}}
"""
FIGS = """
arms:
  fedavg: {run_set: mine}
figures:
  early: {family: bars, target: 0.1}
  missed: {family: bars, target: 0.999}
  curve: {family: learning}
  swept-last: {family: sweep, sweep: rates, x: method.lr, z: last}
  swept-early: {family: sweep, sweep: rates, x: method.lr, z: time_to, target: 0.1}
"""


@pytest.mark.slow
def test_captions_say_what_is_missing_without_a_warning(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "experiments.yaml").write_text(EXPERIMENTS)
    (figs := tmp_path / "figs.yaml").write_text(FIGS)
    for command in (["sweep", "rates"], ["run", "mine"]):
        assert CliRunner().invoke(app, command).exit_code == 0
    notes = {
        "early": "reached the target in up to 80 % fewer rounds",
        "swept-early": "reached the target in up to 80 % fewer rounds",
        "missed": "1 of 1 runs were stopped before they reached the target",
        "curve": "1 of 1 runs were stopped before their limit",
        "swept-last": "2 of 2 runs were stopped before their limit",
    }
    for name, note in notes.items():
        picture = drawn(figs, name)
        assert (picture.caption.count("Note:"), picture.warning) == (1, None)
        assert note in picture.caption
        assert any(word.startswith("> ") for word in words(picture.figure)) == (name == "missed")


@pytest.mark.slow
def test_only_figures_of_evaluations_note_that_the_last_round_is_unscored(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    flame.experiment("fedavg", seeds=[1], run_set="mine", eval={"every": 2}, stop={"rounds": 3})
    remove_last_scores(tmp_path)
    (tmp_path / "experiments.yaml").write_text(
        "run_sets: {mine: {eval: {every: 2}, stop: {rounds: 3}, baselines: [fedavg], seeds: [1]}}"
    )
    noted = {"learning": True, "productivity": True, "bytes": True, "participation": False}
    figures = "".join(f"  {name}: {{family: {name}}}\n" for name in noted)
    (figs := tmp_path / "figs.yaml").write_text(FIGS.partition("  early")[0] + figures)
    assert {name: "before their end" in drawn(figs, name).caption for name in noted} == noted
