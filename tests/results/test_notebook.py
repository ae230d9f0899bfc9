"""Runs in a notebook, and the tutorial's notebook against its page."""

import json
import sys

import nbformat
import pytest
from IPython.core.interactiveshell import InteractiveShell
from IPython.utils.capture import capture_output

import flame
from bench.manual import tutorial
from flame.launch.results import notebook


@pytest.fixture(autouse=True)
def _main_module(monkeypatch):
    """A shell replaces it, and later tests would then seem to run in a notebook."""
    monkeypatch.setitem(sys.modules, "__main__", sys.modules["__main__"])


def test_the_notebook_is_that_of_the_page():
    stored = json.loads(tutorial.NOTEBOOK.read_text())
    assert stored == tutorial.notebook(), "run `python -m bench.manual.tutorial write`"
    nbformat.validate(stored)
    assert len(tutorial.lines_of_code()) <= 50


@pytest.mark.warns("so it is only a label")
def test_the_runs_of_a_cell_share_one_bar_and_bad_endings_stay(tmp_path, monkeypatch):
    shell = InteractiveShell.instance()
    try:
        monkeypatch.setattr(shell, "kernel", object(), raising=False)
        monkeypatch.setattr(notebook.NotebookProgress, "_latest", notebook._Output(-1))
        with capture_output() as captured:
            for name, wall_s in (("<late>", 1e-9), ("tame", None)):
                stop = {"rounds": 3, "wall_s": wall_s}
                condition = flame.Condition(baseline=name, method=flame.FedAvg(), stop=stop)
                run = flame.run(condition, runs=tmp_path)
    finally:
        InteractiveShell.clear_instance()
    assert [output.update for output in captured.outputs].count(False) == 1
    shown = captured.outputs[-1].data["text/html"]
    assert "run 2: tame, seed 1, sim · round 3/3" in shown
    assert "&lt;late&gt;, seed 1: WALL_CEILING" in shown
    assert f"{run.curve()['score'][-1]:.4g}" in run._repr_html_()


def test_the_bar_shows_what_the_task_says_of_itself(monkeypatch):
    InteractiveShell.instance()
    try:
        monkeypatch.setattr(notebook.NotebookProgress, "_latest", notebook._Output(-1))
        condition = flame.Condition(method=flame.FedAvg(), stop={"rounds": 1})
        with capture_output() as captured:
            notebook.NotebookProgress(condition, 1).described("trains <8> weights")
    finally:
        InteractiveShell.clear_instance()
    assert "trains &lt;8&gt; weights" in captured.outputs[-1].data["text/html"]
