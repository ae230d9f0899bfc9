"""Bars claim no more than their table: its intervals, and its medians if seeds miss a target."""

from math import inf
from statistics import median

import pytest

import flame
from flame.analysis.paired_differences import SpeedUp
from flame.analysis.statistics import MedianCost, medians
from flame.analysis.tables.paper_table import NumberColumn, Table
from flame.config.experiments import load
from flame.errors import ConfigError
from flame.figures.arm_styles import SPARE
from flame.figures.axis_units import QUANTITIES
from flame.figures.canvas import Sheet
from flame.figures.families.bars import Bar, draw_bars
from flame.launch.run import run
from tests.figures.reading import drawn, words

BOTH, EASY = ["fwdllm", "fluxtune_stable"], 0.45
SWEEP = """
run_sets:
  few: {task: toy, clients: 4, buffer_size: 2, concurrency: 2, delays: {values: [1]},
    stop: {rounds: 4}, baselines: [fedavg], seeds: [1, 2, 3]}
sweeps:
  rates: {run_set: few, grid: {method.lr: [0.05, 0.1]}}
"""


@pytest.fixture(scope="module")
def results(home):
    return flame.open_runs(home / "runs", run_set="paper")


def whiskers(axes):
    """Return the ends of each, by the place of its bar."""
    lines = (line for each in axes.collections for line in each.get_segments())
    return {line[0, 0]: line[:, 1].tolist() for line in lines}


def dots(axes):
    return [line.get_ydata().tolist() for line in axes.lines if line.get_marker() == "o"]


def missed_by_one(results):
    """Return a target that only one of all runs misses."""
    lowest, second, *_ = sorted(results.curves().group_by("run").agg("score")["score"].list.max())
    assert lowest < second
    return (lowest + second) / 2


@pytest.mark.parametrize(
    ("costs", "spent", "expected"),
    [
        ([1, 2, 4], [], None),
        ([1, 2, None], [9], MedianCost(2, 1, False)),
        ([1, 2, None], [2], MedianCost(2, 1, False)),
        ([1, 2, None], [1.5], MedianCost(2, 1, True)),
        ([1, 2, 4, None], [3.5], MedianCost(3, 1, True)),
        ([1, None], [9], None),
        ([1, 2, None], [], None),  # it has reached the target, but not recorded the cost
    ],
)
def test_a_minority_of_misses_leaves_a_median(costs, spent, expected):
    found = medians([costs, [5, 6, 10]], [spent, []])
    assert found == ([expected, MedianCost(6, 0, False)] if expected else [])


def test_a_bar_says_how_many_missed_and_if_it_is_a_bound():
    axes = Sheet().panel()
    draw_bars(axes, [Bar("one", [1.0, 2.0, None], SPARE[0], median=MedianCost(2, 1, True))], 1.0)
    assert [text.get_text() for text in axes.texts] == ["≤ 2\n1 missed"]
    assert dots(axes) == [[1, 2]]


@pytest.mark.slow
def test_whiskers_are_the_intervals_of_the_table_and_dots_the_seeds(figs, results):
    bars = {"family": "bars", "cost": "bytes", "arms": BOTH, "target": EASY}
    file = figs({"plain": bars, "versus": bars | {"versus": "fwdllm"}})
    table = results.table(EASY, ["traffic"], versus="fwdllm", speedup=True)
    row, picture = table.frame.row(1, named=True), drawn(file, "versus")
    level = picture.axes[0].patches[0].get_height()
    ends = [level / row[f"traffic_to_target_speedup_{end}"] for end in ("high", "low")]
    assert whiskers(picture.axes[0]) == {1: pytest.approx(ends)}
    assert table.cells()[2][-1] in picture.caption

    (plain,) = drawn(file, "plain").axes
    costs = results.finals(EASY)["bytes_to_target"]
    size, _ = QUANTITIES["traffic"].scale(costs)
    assert whiskers(plain) == {}
    assert [size * cost for arm in dots(plain) for cost in arm] == pytest.approx(costs.to_list())


@pytest.mark.slow
def test_an_ablation_keeps_its_bars_and_has_intervals_against_the_first(figs, results):
    arms = [*BOTH, "again", "twice"]
    figure = {"family": "ablation", "parts": ["gate", "rate"], "arms": arms, "measure": "peak"}
    (axes,) = drawn(figs({"one": figure}), "one").axes
    first, second = results.table(metrics=["peak"], versus="fwdllm").frame.rows(named=True)
    heights = [bar.get_height() for bar in axes.patches]
    assert heights == pytest.approx([first["peak_mean"], second["peak_mean"]] * 2)
    ends = [first["peak_mean"] + second[f"peak_diff_{end}"] for end in ("low", "high")]
    assert whiskers(axes)[1] == pytest.approx(ends)
    assert 0 not in whiskers(axes)


@pytest.mark.slow
def test_the_reference_is_an_arm_of_the_figure(figs):
    with pytest.raises(ConfigError, match="`again` of this figure, in `versus`"):
        drawn(figs({"one": {"family": "bars", "arms": BOTH, "versus": "again"}}), "one")


@pytest.mark.slow
def test_one_missed_seed_gives_medians_in_the_figure_and_the_table(figs, results):
    target = missed_by_one(results)
    bars = {"family": "bars", "cost": "bytes", "arms": BOTH, "target": target, "versus": "fwdllm"}
    picture, finals = drawn(figs({"one": bars}), "one"), results.finals(target)
    arms = [finals.filter(baseline=name)["bytes_to_target"].to_list() for name in BOTH]
    expected = [median(cost or inf for cost in arm) for arm in arms]
    size, _ = QUANTITIES["traffic"].scale(finals["bytes_to_target"].drop_nulls())
    assert [size * bar.get_height() for bar in picture.axes[0].patches] == pytest.approx(expected)
    assert sum(text.endswith("\n1 missed") for text in words(picture.figure)) == 1
    assert whiskers(picture.axes[0]) == {}
    assert "Bars are medians" in picture.caption
    assert "×" not in "".join(words(picture.figure))

    table = results.table(target, ["traffic"], bold=True)
    title, *cells = (row[-1] for row in table.cells())
    assert title.startswith("median traffic to ")
    for name, cell in zip(table.frame["baseline"], cells, strict=True):
        own = BOTH.index(name)
        number = float(cell.removeprefix("at most ").split()[0])
        assert size * number == pytest.approx(expected[own], rel=0.005)
        assert cell.endswith(" (never in 1 of 3)") == (None in arms[own])
    assert "**" not in table.markdown()
    assert table.frame.columns == results.table(0.1, ["traffic"]).frame.columns
    assert table.frame["traffic_to_target_mean"].null_count() == 1


def test_a_column_of_medians_marks_bounds_and_keeps_the_comparisons_of_whole_rows():
    values = [[1.0, 2.0, 9.0], [3.0, 4.0, None], [3.0, 4.0, None], [1.0, None, None], [1.0] * 3]
    measure = NumberColumn(
        "t",
        "time",
        values,
        may_miss=True,
        missed=["", "never", "stalled", "never", ""],
        spent=[[], [9], [2], [9, 9], []],
        speed_ups=[None, SpeedUp(), SpeedUp(), SpeedUp(), SpeedUp(4, low=2, high=8)],
        signs=[-1] * 5,
        contests=[range(5)],
    )
    assert measure.column() == [
        "median time",
        "2.00",
        "4.00 (never in 1 of 3)",
        "at most 4.00 (stalled in 1 of 3)",
        "never in 2 of 3",
        "4.00× (2.00, 8.00)",
    ]
    assert measure.best_rows() == []
    (note,) = Table([{"arm": arm} for arm in range(5)], [measure], []).notes
    assert "counts as infinite; at most: " in note


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["map", "lines"])
def test_one_missed_seed_gives_medians_in_a_sweep(figs, tmp_path, kind):
    file = tmp_path / "experiments.yaml"
    file.write_text(SWEEP)
    for _, each in load(file).swept("rates"):
        run(each.condition, runs=tmp_path / "runs", run_set="few")
    results = flame.open_runs(tmp_path / "runs")
    target = missed_by_one(results)
    sweep = {"family": "sweep", "sweep": "rates", "x": "method.lr", "z": "time_to", "kind": kind}
    figures = {"one": sweep | {"target": target}}
    picture = drawn(figs(figures, arms={}, runs="runs", experiments=str(file)), "one")
    costs = results.finals(target).group_by("method.lr").agg("time_s_to_target").sort("method.lr")
    expected = [median(cost or inf for cost in seeds) for _, seeds in costs.iter_rows()]
    (axes,) = picture.axes
    shown = axes.images[0].get_array()[0] if kind == "map" else axes.lines[0].get_ydata()
    assert shown.tolist() == pytest.approx(expected)
    assert sum(text.get_text().endswith("\n1 missed") for text in axes.texts) == 1
    assert "Values are medians" in picture.caption
    assert not axes.collections  # neither a band nor whiskers


@pytest.mark.slow
def test_a_caption_speaks_of_no_bars_if_all_arms_missed(figs):
    picture = drawn(figs({"one": {"family": "bars", "arms": BOTH, "target": 1}}), "one")
    assert "Dots are seeds." in picture.caption
    assert "Bars are means" not in picture.caption
