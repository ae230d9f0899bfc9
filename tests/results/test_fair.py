"""Fair tuning, paired differences, missed targets, labels and published curves."""

import io
import warnings

import numpy as np
import pandas as pd
import pytest
import yaml
from scipy.stats import ttest_rel
from typer.testing import CliRunner

import flame
from flame.analysis.paired_differences import paired_difference
from flame.cli import app
from flame.errors import ComparisonWarning, ConfigError
from flame.figures.arm_styles import SPARE
from flame.figures.canvas import Sheet
from flame.figures.families.bars import Bar, draw_bars
from flame.figures.figure_set import Choice, make
from flame.figures.published_curves import Published
from flame.store.files.run_marks import mark
from tests.figures.reading import drawn, words
from tests.portal.asking import listed

pytestmark = pytest.mark.slow


def simulate(runs, method="fedavg", lr=0.1, **changes):
    settings = {"clients": 6, "buffer_size": 3, "concurrency": 3, "stop": {"rounds": 3}} | changes
    return flame.run(flame.Condition(method={"type": method, "lr": lr}, **settings), runs=runs)


def kept(results, *settings):
    return set(results.finals().select(settings).rows())


def test_best_chooses_on_validation_data_even_if_the_test_set_disagrees(tmp_path):
    few = {"eval": {"validation": 0.05, "rows": 16}, "seed": 2}
    runs = [simulate(tmp_path, lr=lr, **few) for lr in (0.001, 0.03, 0.3, 3, 30)]
    finals = flame.open_runs(runs).finals()
    by_validation, by_test = (  # the loss decides between equal scores
        finals.with_row_index().sort(f"{of}score", f"{of}loss", descending=[True, False])[0, 0]
        for of in ("validation_", "")
    )
    assert by_validation != by_test
    with warnings.catch_warnings(action="error", category=ComparisonWarning):
        assert flame.open_runs(runs).best().paths == [runs[by_validation].path]
        lowest = flame.open_runs(runs).best("validation_loss")
    assert lowest.paths == [runs[finals["validation_loss"].arg_min()].path]
    assert not lowest.table().notes
    with pytest.warns(ComparisonWarning, match="chosen on the test set"):
        best = flame.open_runs(runs).best("score")
    assert best.paths == [runs[by_test].path]
    assert "chosen on the test set" in str(best.table())


@pytest.mark.parametrize("metric", [None, "validation_loss"])
def test_best_compares_on_the_seeds_that_rivals_share(metric, tmp_path):
    poor, good = (
        [simulate(tmp_path, lr=lr, seed=seed, eval={"validation": 0.3}) for seed in (1, 2)]
        for lr in (1e-5, 0.1)
    )
    assert flame.open_runs([*poor, good[1]]).best(metric).paths == [good[1].path]
    with pytest.raises(ConfigError, match="no seed in common"):
        flame.open_runs([poor[0], good[1]]).best(metric)


def test_a_winner_that_is_run_with_new_seeds_meets_its_rivals_on_those_of_the_sweep(tmp_path):
    validated = {"eval": {"validation": 0.3}}
    for lr in (1e-5, 0.1):
        mark(simulate(tmp_path, lr=lr, seed=0, **validated).path, is_of_sweep=True)
    again = [simulate(tmp_path, lr=0.1, seed=seed, **validated).path for seed in (1, 2)]
    assert flame.open_runs(tmp_path).best().paths == again
    arms = listed(*sorted(tmp_path.glob("2*")))["arms"]
    assert [arm["runs"] for arm in arms if arm["is_best"]] == [[path.name for path in again]]


@pytest.mark.warns("the best settings were chosen on the test set")
@pytest.mark.parametrize(
    ("name", "other"),
    [
        ("partition.type", {"partition": "niid_label"}),
        ("task.noise", {"task": {"type": "toy", "noise": 0.1}}),
        ("stop.rounds", {"stop": {"rounds": 5}}),
        ("delays.factor", {"delays": {"values": [1], "factor": 2}}),
        ("method.type", {"method": "scaffold"}),
    ],
)
def test_best_never_chooses_among_data_worlds_or_methods(name, other, tmp_path):
    same = {"baseline": "my own", "delays": {"values": [1]}}
    for lr in (0.0001, 0.3):
        for changes in (same, same | other):
            simulate(tmp_path, lr=lr, **changes)
    results = flame.open_runs(tmp_path)
    finals = results.finals().sort("loss").group_by(name).first()
    best = results.best("loss")
    assert kept(best, name, "method.lr") == set(finals.select(name, "method.lr").rows())
    assert len(best) == 2
    assert f"for each `{name}`" in str(best.table())
    assert len(results.best("loss", over=[name])) == 1


def test_a_sweep_names_a_best_point_for_each_split_of_the_data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    run_set = {
        "clients": 4,
        "buffer_size": 2,
        "concurrency": 2,
        "stop": {"rounds": 2},
        "seeds": [1],
    }
    run_set |= {"task": "toy", "baselines": ["fedavg"], "eval": {"validation": 0.3}}
    grid = {"method.lr": [0.001, 0.3], "task.noise": [0.1, 3.0]}
    file = {"run_sets": {"mine": run_set}, "sweeps": {"both": {"run_set": "mine", "grid": grid}}}
    (tmp_path / "experiments.yaml").write_text(yaml.safe_dump(file))
    for _, resolved in flame.config.experiments.load().swept("both"):
        flame.run(resolved.condition, run_set="mine")
    said = CliRunner().invoke(app, "sweep both").stdout
    best = kept(flame.open_runs().best(), "method.lr", "task.noise")
    assert said.count("best of") == len(best) == 2
    for lr, noise in best:
        assert f"fedavg: method.lr={lr} task.noise={noise}, with validation accuracy" in said
    assert "test set" not in said


def test_personal_models_are_shown_and_ranked_by_their_own_scores(tmp_path):
    shares = {"eval": {"held_out": 0.2, "validation": 0.2}}
    runs = [simulate(tmp_path, "ditto", lr, **shares) for lr in (0.001, 0.1, 10)]
    results = flame.open_runs([*runs, simulate(tmp_path, **shares)])
    table = results.table()
    assert table.cells()[0][-3:] == ["held-out accuracy", "accuracy", "loss"]
    assert table.frame["held_out_mean"][:3].to_list() == [run.held_out() for run in runs]
    assert "ditto: accuracy and loss are of the server's model" in table.notes[0]
    assert results.plot().figure.axes[0].get_ylabel() == "held-out accuracy"
    best = runs[results.finals()["personal_validation"].arg_max()]
    assert results.where(baseline="ditto").best().paths == [best.path]
    assert "set `eval.held_out" in str(flame.open_runs(simulate(tmp_path, "ditto")).table())


def test_beside_a_personal_method_fedavg_is_ranked_by_the_score_that_is_shown(tmp_path):
    shares = {"eval": {"held_out": 0.1}}
    runs = [simulate(tmp_path, lr=lr, **shares) for lr in (0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30)]
    scores = [(run.curve()["score"][-1], run.held_out(), run) for run in runs]
    one, other = next((a[2], b[2]) for a in scores for b in scores if a[0] > b[0] and a[1] < b[1])
    personal = simulate(tmp_path, "ditto", **shares)
    with pytest.warns(ComparisonWarning, match="chosen on the test set"):
        assert flame.open_runs([one, other]).best().paths == [one.path]
    with pytest.warns(ComparisonWarning, match="chosen on the test set"):
        assert {*flame.open_runs([one, other, personal]).best().paths} == {
            other.path,
            personal.path,
        }


def test_the_interval_covers_the_true_difference_in_95_of_100_studies():
    draw, covered = np.random.default_rng(0), 0
    for _ in range(1000):
        truth, of_seeds = draw.normal(0, 0.02), draw.normal(0.8, 0.05, 5)
        one, other = of_seeds + truth + draw.normal(0, 0.01, 5), of_seeds + draw.normal(0, 0.02, 5)
        found = paired_difference(dict(enumerate(one)), dict(enumerate(other)))
        covered += found.low <= truth <= found.high
    assert 930 <= covered <= 970


def test_differences_pair_equal_seeds_and_need_every_value():
    found = paired_difference({3: 5.0, 1: 2.0, 7: 9.0}, {1: 1.0, 2: 0.0, 3: 2.0})
    assert (found.pairs, found.mean) == (2, 2.0)
    assert paired_difference({1: 2.0}, {1: 1.0}).low is None
    assert paired_difference({1: 2.0, 2: None}, {1: 1.0, 2: 1.0}).mean is None
    assert paired_difference({1: 2.0}, {2: 1.0}).mean is None


def test_a_table_has_the_differences_of_scipy(project):
    results = flame.open_runs(project / "runs")
    command = ["table", str(project / "runs"), "--versus", "fedavg", "--format", "csv"]
    table = pd.read_csv(io.StringIO(CliRunner().invoke(app, command).stdout))
    losses = results.finals(pandas=True).sort_values("seed").groupby(["baseline", "method.lr"]).loss
    assert table[table.baseline == "fedavg"].loss_diff.isna().all()
    for _, row in table[table.baseline == "fedprox"].iterrows():
        pair = [losses.get_group((name, row["method.lr"])).values for name in ("fedprox", "fedavg")]
        wanted = np.subtract(*pair).mean(), *ttest_rel(*pair).confidence_interval()
        assert (row.loss_diff, row.loss_diff_low, row.loss_diff_high) == pytest.approx(wanted)
    by_rate = results.table(versus={"method.lr": 0.013})
    assert [row[-1][0] for row in by_rate.cells()[1:]] == ["+", "0", "-"] * 2
    assert "95 % confidence interval" in by_rate.notes[0]


def test_a_reference_is_never_guessed(tmp_path):
    for lr in (0.1, 0.2):
        simulate(tmp_path, lr=lr)
    simulate(tmp_path, "scaffold", 0.3, seed=2, clients=7)
    results = flame.open_runs(tmp_path)
    with pytest.raises(ConfigError, match="no single reference"):
        results.table(versus="fedavg")
    notes = "\n".join(results.table(versus={"method.lr": 0.1}).notes)
    assert "seeds in common with its reference: 0" in notes
    assert "another `clients`" in notes


def test_an_arm_with_a_seed_that_missed_the_target_has_no_bar():
    axes = Sheet().panel()
    bars = [Bar("all", [10, 10, 30], SPARE[0]), Bar("some", [10, 10, None], SPARE[0], "never")]
    draw_bars(axes, bars, 1.0)
    assert {round(patch.get_center()[0]) for patch in axes.patches} == {0}
    assert "never\nin 1 of 3" in words(axes.figure)


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("round,accuracy\n1,0.5\n20,0.75\n", {}),
        ("1, 0.5\n20, 0.75\n", {}),
        (",0\n1,0.5\n20,0.75\n", {}),  # a series of pandas
        ("\ufeffFigure 4b\r\nround;accuracy\r\n20;0,75\r\n\r\n1;0,5\r\n", {}),
        ("Figure 4, left\n,round,accuracy\n0,1,0.5\n1,5,NA\n2,20,0.75\n", {}),
        ("round;a\n1.000;0,5\n20.000;0,75\n", {"x_scale": 0.001}),
        ("Accuracy\tRound\n50%\t1\n75 %\t20\n", {}),
        ("a,step,b\n9,1,50\n9,5,\n9,20,75\n", {"x": "step", "y": "b", "y_scale": 0.01}),
        ("20,000; 0,750\n1; 0,5\n", {}),  # this and the next two are WebPlotDigitizer's
        ("1; 0,5\n20; 0,75\n", {}),
        ("a,,Li,\nX,Y,X,Y\n2,0.1,20,0.75\n3,0.2,1,0.5\n4,0.3,,\n", {}),
    ],
)
def test_published_curves_are_read_as_they_are_saved(text, options, tmp_path):
    (tmp_path / "a.csv").write_text(text)
    points = Published(file="a.csv", **options).points(tmp_path, ["round"], "Li")
    assert points == [(1, 0.5), (20, 0.75)]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "no numbers"),
        ("round,a\n", "no numbers"),
        ("round,a,b\n1,0.2,0.3\n", "doesn't have two columns"),
        ("round;a\n1,000;1\n", "line 2 .* may have a decimal comma"),
        ("round;a\n1;0,5\n2;0.7\n", "line 3 .* another decimal sign"),
        ("round,a\n1,nan\n", "no points"),
        ("round,a,arm\n1,0.5,x\n1,0.6,y\n", "several curves"),
        ("a,,b,\nX,Y,X,Y\n1,0.5,1,0.6\n", "no single curve `paper`"),
        ("round,a\n1,85\n", "y_scale: 0.01"),
    ],
)
def test_a_published_curve_is_never_guessed(text, message, project, tmp_path):
    (tmp_path / "a.csv").write_text(text)
    results = flame.open_runs(min((project / "runs").iterdir()))
    with pytest.raises(ConfigError, match=message):
        results.plot(published={"paper": tmp_path / "a.csv"})


def test_figures_take_labels_and_a_published_curve(project, tmp_path):
    (tmp_path / "a.csv").write_text("1, 0.5\n4, 1.002\n3.9, 0.75\n")
    results = flame.open_runs(project / "runs").where({"method.lr": 0.27})
    options = {"x_label": "step", "y_label": "right", "published": {"Li": str(tmp_path / "a.csv")}}
    figs = {
        "experiments": str(project / "experiments.yaml"),
        "arms": {"fedavg": {"dirs": [str(results.paths[0])], "label": "plain"}},
        "figures": {"one": {"family": "learning", "x": "rounds", **options}},
    }
    (file := tmp_path / "figs.yaml").write_text(yaml.safe_dump(figs))
    for figure in (
        results.plot(labels={"fedavg": "plain"}, **options).figure,
        drawn(file, "one").figure,
    ):
        assert {"step", "right", "Li"} <= words(figure)
        assert "plain" in words(figure)
        assert figure.axes[0].lines[-1].get_xydata().tolist() == [[1, 0.5], [3.9, 0.75], [4, 1.002]]
    file.write_text(file.read_text().replace(str(tmp_path / "a.csv"), "a.csv"))
    folder = make(file, tmp_path / "figures", Choice(), print)
    assert "published values" in (folder / "captions.md").read_text()
    with pytest.raises(ConfigError, match="unknown arm `fedsvg`"):
        results.plot(labels={"fedsvg": "plain"})
