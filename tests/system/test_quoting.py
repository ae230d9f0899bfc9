"""A user's text stays text wherever it is written."""

import csv
import shlex

import polars as pl
import pytest
from markdown_it import MarkdownIt

import flame
from flame.analysis.tables import markdown, write_csv
from flame.cli.consoles import out, table
from flame.figures.arms import split_name
from flame.figures.canvas import Sheet, save
from flame.figures.legends import entries_of, legend_above
from flame.store.rundir import RunDir
from flame.system.quoting import shell_word

NAMES = ["a|b", "*x* _y_ a_b", "<b>&amp;", "[a](b)", "[/data] :smile:", "`c` \\"]


def test_in_a_terminal():
    with out().capture() as shown:
        out().print(table(out(), ["[red]"], [[name] for name in NAMES], ()))
    assert [name for name in ("[red]", *NAMES) if name not in shown.get()] == []


def test_in_markdown():
    parsed = MarkdownIt().enable("table").parse(markdown(pl.DataFrame({"x|y": NAMES})))
    cells = [[(c.type, c.content) for c in each.children] for each in parsed if each.children]
    assert cells == [[("text", name)] for name in ("x|y", *NAMES)]


def test_in_csv(tmp_path):
    frame = pl.DataFrame({"=1+1": ["@a", "-3", "-a", "a=b"], "n": -1})
    rows = csv.reader(write_csv(frame, tmp_path / "a.csv").read_text().splitlines())
    texts, numbers = zip(*rows, strict=True)
    assert (texts, numbers[1]) == (("'=1+1", "'@a", "-3", "'-a", "a=b"), "-1")


@pytest.mark.slow
def test_in_a_figure(tmp_path):
    axes = Sheet().panel()
    figure = axes.figure
    for name in ("$x_$", "$5 or $6", r"$\alpha$", "_old", None):
        axes.plot([0, 1], label=name)
    legend_above(figure, entries_of(axes))
    save(figure, tmp_path, "a")
    *dollars, last = figure.legends[0].get_texts()
    assert [each.get_parse_math() for each in dollars] == [False, False, True]
    assert last.get_text().endswith("_old")


def test_in_the_name_of_a_curve(tmp_path):
    (folder := tmp_path / "mu=1").mkdir()
    assert split_name(f"lr=0.1={folder}") == ("lr=0.1", str(folder))
    assert split_name(str(folder)) == ("", str(folder))


def test_in_a_command():
    assert shlex.split(f"flame replay {shell_word('-my runs/$a')}")[2:] == ["./-my runs/$a"]


@pytest.mark.slow
def test_in_the_name_of_a_run(tmp_path):
    name = "../fedavg w/o momentum " + "é" * 200
    condition = flame.Condition(baseline=name, method="fedavg", stop={"cycles": 1})
    run = RunDir(flame.run(condition, runs=tmp_path, run_set="a/b").path)
    assert (run.path.parent, run.name.run_set) == (tmp_path, "a-b")
    assert (run.condition.baseline, run.disagreement()) == (name, None)
