"""What holds for every family: its texts fit, and it obeys `looks` and `--blind`."""

import warnings

import pytest
from matplotlib.colors import to_hex
from matplotlib.figure import Figure

import flame
from flame.config.experiments import load
from flame.figures.book import Choice, make
from flame.figures.families import FAMILIES
from flame.figures.scene import Style
from tests.figures.measuring import faults, printed
from tests.figures.reading import drawn, words

pytestmark = pytest.mark.slow

STUDY = """
baselines: {%s}
run_sets:
  main:
    task: flame.examples.algorithms.handwriting:Digits
    trainers: 6
    goal: 2
    concurrency: 4
    commit: [{type: variance, threshold: 2.0}, {type: cap, max: 3}]
    method: {max_bins: 4}
    hardware: phones
    stop: {cycles: 24}
    eval: {rows: 128, initial: true}
    baselines: [%s]
    seeds: [1, 2]
sweeps:
  zebra-two: {run_set: main, only: [zebra, b1], seeds: [1], grid: {goal: [2, 3]}}
  four: {run_set: main, only: [zebra, b1, b2, b3], seeds: [1], grid: {goal: [2, 3]}}
  eight: {run_set: main, seeds: [1], grid: {goal: [2, 3]}}
"""
KEYS = ["zebra", *(f"b{number}" for number in range(1, 8))]
SWEEPS = {2: "zebra-two", 4: "four", 8: "eight"}
SWEEP = {"family": "sweep", "x": "goal", "z": "peak"}
CASES = {name: {"family": name} for name in FAMILIES if name != "row"} | {
    "learning": {"family": "learning", "marks": True},
    "below": {"family": "learning", "below": "loss"},
    "missed": {"family": "bars", "target": 1},
    "variance": {"family": "variance", "least": 1},
    "sessions": {"family": "sessions", "of": "uploads"},
    "ablation": {"family": "ablation", "parts": ["error feedback", "momentum"]},
    "sweep": SWEEP,
    "sweep-by-name": SWEEP | {"x": "baseline", "y": "goal", "kind": "lines"},
    "map": SWEEP | {"kind": "map"},
}
PANELS = [name for name in CASES if name not in ("below", "map")]
NAMES = {
    "words": "FedAvg with Momentum (Hsu 19) ",
    "one word": "WideMomentumAdaptiveAveraging_",
}


@pytest.fixture(scope="module")
def study(tmp_path_factory):
    folder = tmp_path_factory.mktemp("laws")
    fields = "extends: fluxtune, rate: constant, server_opt: {type: sgd, lr: %g}"
    own = (f"{key}: {{{fields % (0.1 + at / 16)}}}" for at, key in enumerate(KEYS))
    (folder / "experiments.yaml").write_text(STUDY % (", ".join(own), ", ".join(KEYS)))
    registry = load(folder / "experiments.yaml")
    swept = [each for _, each in registry.swept("eight") if each.condition.goal == 3]
    with warnings.catch_warnings(action="ignore"):  # of the rough times of so small a model
        for each in [*registry.resolve("main"), *swept]:
            flame.run(each.condition, runs=folder / "runs", run_set="main")
    return folder


def file_of(figs, study, case, names, panels=0, **own):
    """Return a file whose figure `one` is a case with these arms, or a row of it."""
    keys, figure = KEYS[: len(names)], dict(CASES[case])
    if figure["family"] == "sweep":
        figure["sweep"] = SWEEPS[len(names)]
    row = {"one": {"family": "row", "panels": ["panel"] * panels}, "panel": figure}
    looks = {
        key: {"name": name, "colour": f"#{at}0{at}0a0", "line": "-", "marker": "osD^v<>p"[at]}
        for at, (key, name) in enumerate(zip(keys, names, strict=True))
    }
    looks["zebra"] |= own
    return figs(
        row if panels else {"one": figure},
        runs=str(study / "runs"),
        experiments=str(study / "experiments.yaml"),
        arms={key: {"run_set": "main"} for key in keys},
        looks=looks,
        target=0.14,
    )


def kinds_of_names(case):
    """A name without spaces is tried once in a legend, under bars, and beside them."""
    return NAMES if case in ("learning", "bars", "ablation", "bytes") else ["words"]


def numbered(name, letters, count):
    return [f"{name[: letters - 1]}{number}" for number in range(count)]


@pytest.mark.parametrize(
    ("case", "count", "name"),
    [
        (case, count, name)
        for case in CASES
        for count in ([4] if case == "ablation" else [2, 8])
        for name in kinds_of_names(case)
    ],
)
def test_names_of_thirty_letters_fit_a_column(figs, study, case, count, name):
    picture = drawn(file_of(figs, study, case, numbered(NAMES[name], 30, count)), "one")
    assert picture.figure.get_figwidth() == 3.3
    assert (faults(picture.figure), picture.misfits) == ([], [])


@pytest.mark.parametrize(
    ("case", "name"), [(case, name) for case in PANELS for name in kinds_of_names(case)]
)
def test_four_names_of_twelve_letters_fit_a_row_of_three(figs, study, case, name):
    picture = drawn(file_of(figs, study, case, numbered(NAMES[name], 12, 4), panels=3), "one")
    assert picture.figure.get_figwidth() == 7
    assert (faults(picture.figure), picture.misfits) == ([], [])


def test_a_fuller_row_says_that_it_does_not_fit(figs, study, tmp_path):
    file = file_of(figs, study, "bars", numbered(NAMES["words"], 30, 8), panels=7)
    fixed = "family: row\n    style: {figure.figsize: [7, 2]}"  # which spares the tries of heights
    file.write_text(file.read_text().replace("family: row", fixed))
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


@pytest.mark.parametrize("case", [*CASES, "row"])
def test_every_family_obeys_looks_and_hides_the_name(figs, study, case, tmp_path):
    names, panels = ["Zebra", "Zebra without stripes", "B", "C"], 2 * (case == "row")
    own = {"own": True, "blind": "Anon", "colour": "#aa0000"}
    file = file_of(figs, study, "learning" if panels else case, names, panels, **own)
    if "sweep" in CASES.get(case, {}).values():
        file.write_text(file.read_text().replace("sweep: four", "sweep: zebra-two"))
    figure = drawn(file, "one").figure
    assert "Zebra" in " ".join(words(figure))
    colours = [line.get_color() for line in figure.axes[0].lines]
    colours += [bar.get_facecolor() for bar in figure.axes[0].patches]
    is_grey = case in ("utilisation", "bytes", "commit_rules", "missed", "map", "sweep-by-name")
    assert is_grey or "#aa0000" in map(to_hex, colours)

    blind = Style(blind=True)
    shown = " ".join(text for text, _, _ in printed(drawn(file, "one", blind).figure))
    folder = make(file, tmp_path / "out", Choice(only=["one"], style=blind), print)
    assert "Anon" in shown
    assert "zebra" not in shown.lower()
    files = [file for file in folder.iterdir() if b"zebra" in file.read_bytes().lower()]
    assert [file.name for file in files] == ["sources.json"]
    assert b"/Title" not in (folder / "one.pdf").read_bytes()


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
        folder = make(file, tmp_path / "out", Choice(style=Style(blind=True)), print)
    texts = words(drawn(file, name, Style(blind=True)).figure)
    assert kept in " ".join([(folder / "captions.md").read_text(), *texts])
