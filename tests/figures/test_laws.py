"""What holds for every family: its texts fit, and it obeys `looks` and `--blind`.

`bench.faults.crowded_figures` tries more arms, and each family in a row.
"""

import pytest
from matplotlib.colors import to_hex
from matplotlib.figure import Figure

from flame.analysis.run_metrics import LearningRun
from flame.figures.canvas import write
from flame.figures.figure_input import Style
from flame.figures.figure_set import Choice, make
from flame.figures.styles import styled
from tests.figures.crowded import CASES, WORDS, file_of, numbered, run_study
from tests.figures.measuring import faults, printed
from tests.figures.reading import drawn, words

pytestmark = pytest.mark.slow

BLIND = Style(blind=True)
OWN = {"own": True, "blind": "Anon", "colour": "#aa0000"}
GREY = ("utilisation", "bytes", "commit_rules", "missed", "map", "sweep-by-name")
"""Their colours don't stand for arms."""


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    folder = tmp_path_factory.mktemp("laws")
    run_study(folder, arms=4)
    return folder


@pytest.mark.parametrize("case", [*CASES, "row"])
def test_every_family_fits_obeys_looks_and_hides_the_name(study, case, tmp_path):
    first, *panels = ["learning", "bars", "bytes"] if case == "row" else [case]
    names = ["Zebra", "Zebra tamed", *numbered(WORDS, 12 if panels else 30, 2)]
    picture = drawn(file_of(study, first, names, panels, **OWN), "one", BLIND)
    figure = picture.figure
    assert figure.get_figwidth() == (7 if panels else 3.3)
    assert (faults(figure), picture.misfits) == ([], [])

    colours = [line.get_color() for line in figure.axes[0].lines]
    colours += [bar.get_facecolor() for bar in figure.axes[0].patches]
    assert case in GREY or OWN["colour"] in map(to_hex, colours)
    shown = " ".join(text for text, _, _ in printed(figure))
    assert (shown.count("Anon") >= 2, "tamed" in shown) == (True, True)
    assert "zebra" not in " ".join([*words(figure), picture.caption]).lower()
    with styled():
        write(figure, tmp_path / "zebra.pdf")
    assert b"zebra" not in (tmp_path / "zebra.pdf").read_bytes().lower()


def test_only_the_sources_keep_the_name(study, tmp_path):
    file = file_of(study, "sweep", ["Zebra", "B"], ["learning"], **OWN)
    assert "Zebra" in words(drawn(file, "one").figure)
    folder = make(file, tmp_path / "out", Choice(only=["one"], style=BLIND), print)
    files = [file for file in folder.iterdir() if b"zebra" in file.read_bytes().lower()]
    assert [file.name for file in files] == ["sources.json"]


def test_a_commit_rule_that_is_named_after_the_system_is_hidden(study, monkeypatch):
    monkeypatch.setattr(LearningRun, "commits_by_rule", {"zebra_gate": 3, "cap": 1})
    figure = drawn(file_of(study, "commit_rules", ["Zebra", "B"], **OWN), "one", BLIND).figure
    assert [text.get_text() for text in figure.legends[0].get_texts()] == ["cap", "Anon_gate"]


def test_a_figure_grows_if_its_names_need_that(study):
    larger = {"font.size": 12}
    figure = drawn(file_of(study, "utilisation", numbered(WORDS, 30, 4), (), larger), "one").figure
    assert figure.get_figheight() > 2
    assert faults(figure, larger) == []


@pytest.mark.warns("constrained_layout not applied")
@pytest.mark.warns("the names are taller than the plot")
def test_a_fuller_row_says_that_it_does_not_fit(study, tmp_path):
    fixed = {"figure.figsize": [3, 2]}  # which spares the tries of heights
    file = file_of(study, "bars", numbered(WORDS, 30, 4), ["bars"] * 2, fixed)
    with pytest.warns(match="figures.one doesn't fit: `"):
        make(file, tmp_path / "out", Choice(only=["one"]), print)


def test_the_measure_finds_faults_by_turned_boxes():
    figure = Figure(figsize=(2, 2))
    for x in (0.3, 0.42):
        figure.text(x, 0.3, "slanted names", rotation=45, size=8)
    assert faults(figure) == []
    figure.text(0.4, 0.42, "across", size=6)
    figure.text(0.9, 0.9, "beyond", size=8)
    assert faults(figure)[:3] == ["small: across", "cut: beyond", "slanted names / across"]


@pytest.mark.parametrize(
    ("name", "fields", "kept"),
    [
        ("zebra-time", {}, "zebra-time"),
        ("one", {"caption": "How ZEBRA learns"}, "How ZEBRA learns."),
        ("one", {"axes": {"title": "Zebra wins"}}, "Zebra wins"),
    ],
)
def test_the_users_own_words_stay_with_a_note(figs, home, tmp_path, name, fields, kept):
    looks = {"fluxtune_stable": {"name": "Zebra"}}
    file = figs({name: {"family": "learning"} | fields}, looks=looks)
    with pytest.warns(match=f"--blind has left `Zebra` in figures.{name}"):
        folder = make(file, tmp_path / "out", Choice(style=BLIND), print)
    texts = words(drawn(file, name, BLIND).figure)
    assert kept in " ".join([(folder / "captions.md").read_text(), *texts])
