"""examples/papers: the run-sets are short, and the page has the numbers of the committed files."""

import os
import runpy
import subprocess
import sys
from math import inf
from shutil import copytree, ignore_patterns

import polars as pl
import pytest
import yaml

from flame.config.experiments import Experiments, shipped
from tests.docs.pages import ROOT
from tests.waiting import COMMAND_S

FOLDER = ROOT / "examples" / "papers"
SETTINGS = (FOLDER / "experiments.yaml").read_text()
PUBLISHED = pl.read_csv(FOLDER / "published.csv")


@pytest.fixture(scope="module")
def script():
    return runpy.run_path(str(FOLDER / "compare.py"))


def test_the_page_has_the_table_of_the_committed_results(script):
    table = script["table"](PUBLISHED, pl.read_csv(FOLDER / "results.csv"))
    assert len(table.splitlines()) == 2 + PUBLISHED.height
    assert table in (FOLDER / "README.md").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("paper", ["mcmahan", "convergence", "stragglers", "selection"])
def test_a_result_needs_no_class_but_the_task(paper, monkeypatch):
    monkeypatch.syspath_prepend(str(FOLDER))
    written = yaml.safe_load(SETTINGS)
    registry = Experiments(FOLDER / "experiments.yaml", written, shipped())
    names = [name for name in written["run_sets"] if name.startswith(paper)]
    assert names
    for name in names:
        conditions = [each.condition for each in registry.resolve(name, tuned={})]
        assert len({each.seed for each in conditions}) == 5
        assert all(each.external == [each.task.type] for each in conditions)


def test_measures_and_verdicts(script):
    measured, verdict = script["measured"], script["verdict"]
    curve = pl.DataFrame({"commits": [1, 2, 3, 4], "score": [0.1, 0.7, 0.5, 0.9]})
    assert measured(curve, "score", 2, 3) == pytest.approx(0.6)
    assert measured(curve, "rounds_to_0.6", 1, 4) == 2
    assert measured(curve, "rounds_to_0.95", 1, 4) == inf
    assert verdict("score", 0.6, [0.5, 0.7]) == "within the seeds"
    assert verdict("score", 0.6, [0.61, 0.62]) == "within two points"
    assert verdict("score", 0.6, [0.61, 0.64]) == "**differs**"
    assert verdict("train_set_loss", 0.6, [0.61, 0.62]) == "**differs**"


@pytest.mark.slow
def test_one_command_makes_the_runs_and_replaces_only_their_results(tmp_path):
    folder = copytree(FOLDER, tmp_path / "papers", ignore=ignore_patterns("runs", "data"))
    shorter = SETTINGS.replace("epochs: 20,", "steps: 2,").replace("[1, 2, 3, 4, 5]", "[7]")
    (folder / "experiments.yaml").write_text(shorter)
    done = subprocess.run(
        [sys.executable, folder / "compare.py", "stragglers-dropped"],
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert "| accuracy, rounds 26 to 50 | 0.429 |" in done.stdout
    before, after = (pl.read_csv(each / "results.csv") for each in (FOLDER, folder))
    is_new = pl.col("run_set") == "stragglers-dropped"
    assert after.filter(is_new)["seed"].to_list() == [7, 7]
    assert after.filter(~is_new).equals(before.filter(~is_new))
