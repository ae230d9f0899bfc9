"""The content of the figures, compared with the values that they should show."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import polars as pl
import pytest
from matplotlib.patches import Rectangle

from flame.analysis.costs.time_breakdown import time_shares
from flame.analysis.run_metrics import LearningRun
from flame.analysis.statistics import band
from flame.analysis.tuning.sweep_results import cells
from flame.figures.arm_styles import REGISTRY, SPARE, assign_looks
from flame.figures.axis_units import QUANTITIES, number
from flame.figures.canvas import Sheet
from flame.figures.families.learning_curves import cut_curve, rolling
from flame.figures.families.sweep import Sweep
from flame.figures.figure_input import Scene, Style
from flame.store.rundir import RunDir
from tests.figures.reading import drawn, words

pytestmark = pytest.mark.slow


def runs(home: Path, baseline: str) -> list[LearningRun]:
    return [
        LearningRun(RunDir(path)) for path in sorted((home / "runs").glob(f"*_paper_{baseline}_*"))
    ]


def test_a_curve_is_the_mean_of_its_seeds_with_peak_sustained_and_gap(
    figs: Callable[..., Path], home: Path
) -> None:
    plain = {"family": "learning", "x": "commits", "arms": ["fluxtune_stable"]}
    roomy = plain | {"axes": {"xlim": [-4, None]}}
    file = figs({"plain": roomy, "tight": plain, "marked": plain | {"marks": True}})
    usual, figure = drawn(file, "plain").figure, drawn(file, "marked").figure
    assert words(usual) & {"peak", "sustained", "target 0.45"} == {"peak", "target 0.45"}
    tight = drawn(file, "tight")  # the whole label would lie on the band
    assert words(tight.figure) & {"target", "target 0.45"} == {"target"}
    assert "target of 0.45" in tight.caption
    assert all(line.get_linewidth() < 3 for line in usual.axes[0].lines)
    found = runs(home, "fluxtune_stable")
    table = band([each.curve for each in found], "commits", "score")
    lines = {
        line.get_marker(): line
        for line in figure.axes[0].lines
        if len(line.get_xdata()) > 1 or line.get_marker() == "*"
    }
    np.testing.assert_allclose(np.asarray(lines["o"].get_ydata()), table["mean"].to_numpy())
    peak = sum(max(each.curve["score"]) for each in found) / 3
    assert lines["*"].get_ydata() == pytest.approx([peak])
    assert f"FluxTune-S, peak {peak:.3f}" in words(figure)
    lasting = [each.sustained() for each in found]
    mean = sum(value for value in lasting if value is not None) / 3
    assert any(
        list(line.get_ydata()) == pytest.approx([mean, mean]) and line.get_linewidth() == 3
        for line in figure.axes[0].lines
    )
    assert words(figure) & {f"target 0.45, {who}{mean - 0.45:+.3f}" for who in ("FluxTune-S ", "")}


@pytest.mark.parametrize("share", [0.0, 0.3, 0.6, 0.9, 1.0])
def test_the_label_of_the_target_covers_no_curve(
    figs: Callable[..., Path], home: Path, share: float
) -> None:
    heights = band([each.curve for each in runs(home, "fwdllm")], "time_s", "score")["mean"]
    low, high = heights.min(), heights.max()
    target = low + share * (high - low)  # type: ignore[operator]
    figure = drawn(
        figs(
            {"one": {"family": "learning", "arms": ["fwdllm", "fluxtune_stable"], "target": target}}
        ),
        "one",
    ).figure
    axes = figure.axes[0]
    figure.draw_without_rendering()
    (label,) = [text for text in axes.texts if text.get_text().startswith("target")]
    box = label.get_window_extent()
    for line in (each for each in axes.lines if each.get_zorder() >= 2):
        x, y = (
            line.get_transform().transform(np.column_stack([line.get_xdata(), line.get_ydata()])).T
        )
        along = np.linspace(0, max(len(x) - 1, 0), 4000)
        every = np.column_stack([np.interp(along, range(len(x)), values) for values in (x, y)])
        assert not any(box.contains(*point) for point in every)
    frame = axes.get_window_extent()
    assert frame.x0 <= box.x0 < box.x1 <= frame.x1
    assert not any(
        box.overlaps(text.get_window_extent()) for text in axes.texts if text is not label
    )


def test_common_ends_of_laps_are_lines_and_others_are_ticks(
    figs: Callable[..., Path], home: Path
) -> None:
    file = figs(
        {
            x: {"family": "learning", "x": x, "arms": ["fwdllm", "fluxtune_stable"]}
            for x in ("commits", "time")
        }
    )
    ends = {
        tuple(each.laps["commits"])
        for name in ("fwdllm", "fluxtune_stable")
        for each in runs(home, name)
    }
    axes = drawn(file, "commits").figure.axes[0]
    upright = [line.get_xdata()[0] for line in axes.lines if list(line.get_ydata()) == [0, 1]]  # type: ignore[index]
    shared = [4 * lap for lap in range(1, 1 + min(len(each) for each in ends))]
    assert upright == shared or len(ends) > 1
    ticks = [line for line in drawn(file, "time").figure.axes[0].lines if line.get_marker() == "|"]
    assert upright or ticks


def test_bars_show_means_and_mark_targets_that_were_not_reached(
    figs: Callable[..., Path], home: Path
) -> None:
    file = figs(
        {
            name: {"family": "bars", "cost": "passes", "arms": ["fwdllm"], "target": target}
            for name, target in (("near", 0.34), ("far", 1))
        }
    )
    costs = [each.to_reach(0.34, "passes") for each in runs(home, "fwdllm")]
    known = [cost for cost in costs if cost is not None]
    assert known
    picture = drawn(file, "near")
    heights = {
        patch.get_height()
        for patch in picture.figure.axes[0].patches
        if isinstance(patch, Rectangle)
    }
    assert sorted(heights) == pytest.approx([sum(known) / len(known)])
    assert any(text.startswith(number(sum(known) / len(known))) for text in words(picture.figure))
    spent = min(each.curve["passes"].max() for each in runs(home, "fwdllm"))
    assert f"> {number(spent)}" in words(drawn(file, "far").figure)
    assert not drawn(file, "far").figure.axes[0].patches


def test_shares_are_those_of_the_clients(figs: Callable[..., Path], home: Path) -> None:
    figure = drawn(figs(), "time").figure
    first = [
        patch
        for patch in figure.axes[0].patches
        if isinstance(patch, Rectangle) and round(patch.get_y() + 0.35) == 0
    ]
    tables = [time_shares(each.run, each.end)[0] for each in runs(home, "fwdllm")]
    expected = [
        100 * sum(float(table[name].mean()) for table in tables) / 3
        for name in ("computing", "waiting", "idle", "away")
    ]  # type: ignore[arg-type]
    assert [patch.get_width() for patch in first] == pytest.approx(expected)


def test_a_map_shows_every_mean_of_its_sweep(figs: Callable[..., Path], home: Path) -> None:
    figure = drawn(figs(), "map").figure
    grid = np.asarray(figure.axes[0].images[0].get_array())
    peaks: dict[tuple[float, int], list[float]] = {}
    for path in (home / "runs").glob("*_tiny_*"):
        each = LearningRun(RunDir(path))
        peaks.setdefault(
            (each.run.condition.server_opt.lr, each.run.condition.buffer_size), []
        ).append(each.peak() or 0.0)  # type: ignore[union-attr]
    expected = [[sum(peaks[lr, goal]) / 2 for lr in (0.1, 1.0)] for goal in (1, 2)]
    np.testing.assert_allclose(grid, expected)
    assert {f"{value:#.3g}" for row in expected for value in row} <= words(figure)


def test_a_sweeps_lone_point_has_dots_in_place_of_a_band():
    lone = pl.DataFrame({"lr": 0.1, "baseline": "ditto", "value": [2.0, 19.0], "spent": None})
    axes, table = Sheet().panel(), cells(lone, ["lr", "baseline"])
    Sweep(family="sweep", sweep="rates", x="lr")._lines(Scene(()), axes, table, 1.0)
    assert [[*line.get_ydata()] for line in axes.lines] == [[10.5], [2, 19]]
    assert not axes.collections


CURVE = pl.DataFrame({"score": [0.2, 0.6, 0.5, 0.3, 0.3], "loss": [2.0, 1.0, 0.9, 1.5, 1.6]})


@pytest.mark.parametrize(("mode", "rows"), [("none", 5), ("peak_acc", 2), ("last_improvement", 3)])
def test_curves_are_cut_as_requested(mode: str, rows: int) -> None:
    assert cut_curve(CURVE, mode).height == rows  # type: ignore[arg-type]
    assert cut_curve(CURVE.clear(), mode).height == 0  # type: ignore[arg-type]


def test_smoothing_keeps_the_raw_values_and_their_envelope(figs: Callable[..., Path]) -> None:
    plain, smooth = (drawn(figs(), "accuracy-time", Style(smooth=width)) for width in (0, 5))
    thin = [line for line in smooth.figure.axes[0].lines if line.get_linewidth() == 0.4]
    raw = [
        line
        for line in plain.figure.axes[0].lines
        if line.get_marker() == "o" and len(line.get_xdata()) > 1
    ]
    assert len(thin) == len(raw) == 2
    for one, other in zip(thin, raw, strict=True):
        np.testing.assert_array_equal(np.asarray(one.get_ydata()), np.asarray(other.get_ydata()))
    assert "running mean of 5 points, one wherever any seed was evaluated" in smooth.caption
    stars = [
        [line.get_ydata() for line in each.figure.axes[0].lines if line.get_marker() == "*"]
        for each in (plain, smooth)
    ]
    assert stars[0] == stars[1]


def test_a_rolling_mean_is_centred() -> None:
    assert rolling(np.array([0.0, 3.0, 6.0, 0.0]), 3, np.mean).tolist() == [1.5, 3.0, 3.0, 3.0]
    assert rolling(np.array([0.0, 3.0, 6.0, 0.0]), 3, np.max).tolist() == [3.0, 6.0, 6.0, 6.0]


def test_baselines_can_be_distinguished_without_colour() -> None:
    for looks in (REGISTRY.values(), SPARE):
        assert len({(look.line, look.marker) for look in looks}) == len(looks)
    given = assign_looks(["fwdllm", "mine", "yours"], REGISTRY)
    assert given["fwdllm"] == REGISTRY["fwdllm"]
    assert len({(look.line, look.marker) for look in given.values()}) == 3


@pytest.mark.parametrize(
    ("name", "most", "unit"),
    [
        ("time", 100, "s"),
        ("time", 200, "min"),
        ("time", 20_000, "h"),
        ("bytes", 2e9, "MB"),
        ("passes", 5e6, "millions"),
    ],
)
def test_values_get_a_readable_unit(name: str, most: float, unit: str) -> None:
    assert QUANTITIES[name].scale([most])[1] == unit
    assert QUANTITIES[name].scale([])[1] in ("s", "B", "count")
