"""A figure takes matplotlib's styles and some settings of its axes, also in a script's panel."""

import re
from dataclasses import replace
from pathlib import Path

import matplotlib as mpl
import matplotlib.pyplot as plt
import pytest
from fontTools.fontBuilder import FontBuilder
from fontTools.pens.t2CharStringPen import T2CharStringPen
from matplotlib.colors import to_hex
from matplotlib.font_manager import fontManager

import flame
from flame.errors import ConfigError
from flame.figures.arm_styles import BLACK, REGISTRY, SPARE
from flame.figures.canvas import BACKING, Sheet, annotate, draw_line, write
from flame.figures.families.family import AxesSettings
from flame.figures.figs_file import Figs
from flame.figures.figure_set import Choice, make
from flame.figures.styles import OF_FILES, make_drawable, read_styles, styled
from tests.figures.measuring import faults, printed
from tests.figures.reading import drawn, words

TWO = {"family": "learning", "arms": ["fwdllm", "fluxtune_stable"], "laps": False}


def drawable(styles, folder):
    return make_drawable(read_styles(styles, folder, ""), "")


def pdf_in(style, folder):
    with styled(drawable(style, folder)):
        axes = Sheet().panel()
        axes.set(xticks=[], yticks=[], title="A")
        write(axes.figure, folder / "one.pdf")
    return (folder / "one.pdf").read_bytes()


def test_later_styles_win(tmp_path):
    (tmp_path / "mine.mplstyle").write_text("font.size: 9  # points\ntext.usetex: False\n")
    style = read_styles(("ggplot", "mine.mplstyle", {"axes.grid": "off"}), tmp_path, "")
    assert (style["axes.facecolor"], style["font.size"], style["axes.grid"]) == (
        "#E5E5E5",
        9,
        False,
    )
    assert read_styles("default", tmp_path, "")["font.size"] == mpl.rcParamsDefault["font.size"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_style_may_be_saved_by_windows(tmp_path, encoding):
    text = 'font.size : 9  # "é"\r\n\r\n# axes.grid: True\r\naxes.facecolor: "#eeeeee" # grey\r\n'
    (tmp_path / "mine.mplstyle").write_bytes(text.encode(encoding))
    style = read_styles("mine.mplstyle", tmp_path, "")
    assert style == {"font.size": 9, "axes.facecolor": "#eeeeee"}


def test_the_files_of_the_library_are_read_as_by_matplotlib():
    folder = Path(mpl.get_data_path(), "stylelib")
    for name in ("classic", "ggplot", "Solarize_Light2", "seaborn-v0_8"):
        of_file = read_styles(f"{name}.mplstyle", folder, "")
        assert of_file | OF_FILES == read_styles(name, folder, "") | OF_FILES


def test_a_later_style_may_switch_latex_off(tmp_path):
    assert not drawable(({"text.usetex": True}, {"text.usetex": False}), tmp_path)["text.usetex"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("style", "font"),
    [
        ({"font.serif": ["DejaVu Serif"]}, b"DejaVuSerif"),
        ({"font.sans-serif": ["No Such Font", "DejaVu Sans Mono"]}, b"DejaVuSansMono"),
        (({"font.family": "DejaVu Serif"}, {"font.sans-serif": ["DejaVu Sans"]}), b"DejaVuSerif"),
        ("classic", b"DejaVuSans"),
    ],
)
def test_the_font_of_a_style_is_embedded_as_truetype(tmp_path, style, font):
    pdf = pdf_in(style, tmp_path)
    assert {*re.findall(rb"/BaseFont /\w+\+(\w+)", pdf)} == {font}
    assert b"/Type3" not in pdf


@pytest.mark.slow
def test_postscript_outlines_are_not_declared_as_truetype(tmp_path, monkeypatch):
    names, builder = [".notdef", "A", "l", "p"], FontBuilder(1000, isTTF=False)
    builder.setupGlyphOrder(names)
    builder.setupCharacterMap({ord(name): name for name in names[1:]})
    blanks = {name: T2CharStringPen(500, None).getCharString() for name in names}
    builder.setupCFF("Blank", {}, blanks, {})
    builder.setupHorizontalMetrics(dict.fromkeys(names, (500, 0)))
    builder.setupHorizontalHeader(ascent=800, descent=-200)
    builder.setupNameTable({"familyName": "Blank", "styleName": "Regular", "psName": "Blank"})
    builder.setupOS2()
    builder.setupPost()
    builder.save(tmp_path / "blank.otf")
    monkeypatch.setattr(fontManager, "ttflist", [*fontManager.ttflist])
    fontManager.addfont(tmp_path / "blank.otf")
    with pytest.warns(UserWarning, match="`Blank` has PostScript outlines"):
        pdf = pdf_in({"font.serif": ["Blank"]}, tmp_path)
    assert (b"/Type3" in pdf, b"/FontFile2" in pdf) == (True, False)
    assert b"/Type3" in pdf_in({"font.family": "Blank", "pdf.fonttype": 3}, tmp_path)


def test_a_missing_font_is_refused_also_behind_its_kind(tmp_path):
    with pytest.raises(ConfigError, match="`No Such Font` isn't installed"):
        drawable({"font.family": "serif", "font.serif": ["No Such Font"]}, tmp_path)


def test_a_formula_may_stand_beside_letters_that_the_first_font_lacks(caplog, tmp_path):
    with styled():
        axes = Sheet().panel()
        titles = [axes.set_title("Việt Հայ $x^2$"), axes.set_xlabel("Жук $x^2$")]
        write(axes.figure, tmp_path / "one.pdf")
    assert [title.get_fontname() for title in titles] == ["DejaVu Sans", "STIXGeneral"]
    assert "dummy symbol" not in caplog.text


@pytest.mark.parametrize("y", [[float("nan")] * 20, [1.0] * 19 + [1e12]], ids=["nan", "huge"])
def test_a_diverged_curve_is_drawn_within_limits(y):
    axes = Sheet().panel()
    draw_line(axes, range(20), y, SPARE[0], "diverged")
    AxesSettings(xlim=(None, None), ylim=(0, 3)).apply([axes])
    axes.figure.draw_without_rendering()
    assert axes.lines[0].get_markevery() == 3


@pytest.mark.parametrize(
    ("name", "chosen", "ink"),
    [
        ("dark_background", [], "#ffffff"),
        ("dark_background", ["colour"], BLACK),
        ("bmh", [], BLACK),
    ],
)
def test_black_arms_and_backed_values_can_be_seen_in_a_dark_style(tmp_path, name, chosen, ink):
    with styled(read_styles(name, tmp_path, "")):
        axes = Sheet().panel()
        draw_line(axes, [0], [0], replace(REGISTRY["fedavg"], chosen=frozenset(chosen)), "FedAvg")
        value = annotate(axes, "1", (0, 0), (0, 0), bbox=BACKING)
    assert (axes.lines[0].get_color(), to_hex(value.get_color())) == (ink, BLACK)


@pytest.mark.parametrize(
    "line",
    [
        "text.usetex: true",
        "backend: module://absent",
        "figure.hooks: absent:hook",
        "font.sise: 9",
        "font.size: huge",
        "font.family: No Such Font",
        "figure.figsize: 0, 2",
    ],
)
def test_a_wrong_rc_param_is_refused_also_in_a_file(tmp_path, line):
    key, value = line.split(": ")
    (tmp_path / "mine.mplstyle").write_text(line)
    for style in ({key: value}, "mine.mplstyle"):
        with pytest.raises(ConfigError, match=f"{key}|{value}"):
            drawable(style, tmp_path)


@pytest.mark.parametrize(
    "name", ["http://127.0.0.1:9/a.mplstyle", "file:///a.mplstyle", "absent.style", "ggplott", ""]
)
def test_a_name_is_of_the_library_or_a_local_file(tmp_path, monkeypatch, name):
    monkeypatch.delattr("matplotlib.style.use")
    monkeypatch.delattr("urllib.request.urlopen")
    with pytest.raises(ConfigError, match="neither matplotlib's nor a local file"):
        read_styles(name, tmp_path, "")


@pytest.mark.slow
@pytest.mark.parametrize("axes", [{"facecolor": "red"}, {"ylim": [1, 1]}, {"yscale": "function"}])
def test_other_settings_of_axes_are_refused(figs, axes):
    with pytest.raises(ConfigError, match=r"figures\.one"):
        Figs(figs({"one": TWO | {"axes": axes}}))


@pytest.mark.slow
def test_a_figures_style_lies_over_the_files_and_none_stays(figs, tmp_path):
    own = {"figure.figsize": [4, 2], "legend.loc": "upper left"}
    figures = {"own": TWO | {"style": own}, "row": {"family": "row", "panels": ["own", "own"]}}
    file = figs(figures, style={"font.size": 10, "figure.figsize": [5, 3]})
    with mpl.rc_context({"font.size": 20}):
        before = dict(mpl.rcParams)
        make(file, tmp_path / "out", Choice(), print)
        figure, row = (drawn(file, name).figure for name in figures)
        assert dict(mpl.rcParams) == before
    assert [each.get_size_inches().tolist() for each in (figure, row)] == [[4, 2], [7, 2.1]]
    assert {size for _, size, _ in printed(figure, {"font.size": 10})} == {9, 10}
    box, frame = figure.legends[0].get_window_extent(), figure.axes[0].bbox
    assert 0 < box.x0 - frame.x0 < 20
    assert 0 < frame.y1 - box.y1 < 20


@pytest.mark.slow
@pytest.mark.parametrize("limits", [[-2, 0.7], [0.2, 3]])
def test_the_legend_finds_the_place_that_the_limits_leave(figs, limits):
    axes = {"ylim": limits, "title": "$5 or $6", "xticks": [0, 1], "xticklabels": ["a", "$\\no$"]}
    figure = drawn(figs({"one": TWO | {"axes": axes}}), "one").figure
    (panel,), (legend,) = figure.axes, figure.legends
    assert panel.get_ylim() == tuple(limits)
    assert {"$5 or $6", "a", "$\\no$"} <= {text for text, _, _ in printed(figure)}
    low, high = panel.transData.inverted().transform(legend.get_window_extent())[:, 1]
    assert limits[0] < low < high < limits[1]
    assert high < panel.dataLim.y0 or low > panel.dataLim.y1


@pytest.mark.slow
def test_two_panels_share_the_settings_of_x_only(figs):
    axes = {"xlabel": "X", "ylabel": "Y", "xlim": [1, None], "ylim": [0, 1]}
    upper, lower = drawn(figs({"one": TWO | {"below": "loss", "axes": axes}}), "one").figure.axes
    assert [each.get_xlabel() for each in (upper, lower)] == ["", "X"]
    assert [each.get_ylabel() for each in (upper, lower)] == ["Y", "loss (nats)"]
    assert upper.get_xlim()[0] == lower.get_xlim()[0] == 1
    assert upper.get_ylim() == (0, 1) != lower.get_ylim()


@pytest.mark.slow
def test_a_bar_that_is_missing_is_explained_on_any_scale(figs):
    bars = {
        "family": "bars",
        "arms": TWO["arms"],
        "target": 1,
        "axes": {"yscale": "log", "ylim": [1, 100]},
    }
    lines = printed(drawn(figs({"one": bars}), "one").figure)
    assert sum(text.startswith(">") for text, _, _ in lines) == 2


@pytest.mark.slow
def test_a_script_draws_into_its_own_panels_in_its_own_style(home, tmp_path):
    results = flame.open_runs(home / "runs", run_set="paper")
    with plt.style.context({"font.size": 11, "lines.linewidth": 2, "axes.facecolor": "#eeeeee"}):
        before = dict(mpl.rcParams)
        figure = plt.figure(figsize=(8, 3), layout="constrained")
        left, right = figure.subfigures().subplots(1, 2)
        right.plot([0], [0.4], label="_mine")
        results.plot("time", ax=left, legend=False)
        drawing = results.plot("time", target=0.45, ax=right, labels={"fwdllm": "_old"})
        drawing.save(tmp_path / "row.pdf")
        assert dict(mpl.rcParams) == before
    assert drawing.figure is figure
    assert (figure.get_size_inches().tolist(), figure.legends) == ([8, 3], [])
    assert (left.get_legend(), left.xaxis.label.get_size()) == (None, 11)
    assert to_hex(left.get_facecolor()) == "#eeeeee"
    lines = dict(zip(*reversed(left.get_legend_handles_labels()), strict=True))
    assert (set(lines), lines["FwdLLM"].get_linewidth()) == ({"FwdLLM", "FluxTune-S"}, 2)
    names = {text.get_text().partition(",")[0] for text in right.get_legend().get_texts()}
    assert names == {"\u200b_old", "FluxTune-S", "peak"}
    with pytest.raises(ConfigError, match="single panel"):
        results.plot(ax=[left, right])


@pytest.mark.slow
def test_without_axes_the_legend_is_above_or_absent(home):
    results = flame.open_runs(home / "runs", run_set="paper")
    figure = results.plot("time", "loss").figure
    assert faults(figure) == []
    assert figure.legends[0].get_window_extent().y0 > figure.axes[0].bbox.y1
    assert "FwdLLM" not in words(results.plot("time", "loss", legend=False).figure)


def test_a_logarithmic_axis_without_a_point_is_refused_before_the_layout():
    axes = Sheet().panel()
    draw_line(axes, [], [], SPARE[0], "nothing to show")
    axes.axhline(0.5)
    axes.set_xlim(left=0)
    with pytest.raises(ValueError, match="log-scaled"):
        AxesSettings(xscale="log").apply([axes])
