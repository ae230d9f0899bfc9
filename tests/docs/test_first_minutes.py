"""A clone works, or says why it doesn't, before anything is installed."""

import shutil
import subprocess
from functools import partial

import pytest

from tests.docs.pages import ROOT
from tests.waiting import COMMAND_S

run = partial(subprocess.run, capture_output=True, text=True, timeout=COMMAND_S)


@pytest.mark.parametrize("goal", ["demo", "setup"])
@pytest.mark.parametrize("python", ["echo Python 3.11.2", "echo Python 3.15.1", "missing"])
def test_make_names_a_python_that_does_not_fit(tmp_path, goal, python):
    for name in ("Makefile", "pyproject.toml", "constraints.txt", ".python-version"):
        shutil.copy(ROOT / name, tmp_path)
    done = run(["make", goal, f"PYTHON={python}"], cwd=tmp_path)
    assert f"needs Python 3.14, but `{python}` is missing or has another version\n" in done.stderr
    assert not (tmp_path / ".venv").exists()


def test_scripts_keep_their_line_ends_under_autocrlf(tmp_path):
    script = ROOT / "expt_scripts" / "run_sequential.sh"
    for file in (ROOT / ".gitattributes", script):
        shutil.copy(file, tmp_path)
    for command in ("init", "add .", "checkout-index --all --prefix=clone/"):
        run(["git", "-c", "core.autocrlf=true", *command.split()], cwd=tmp_path, check=True)
    assert (tmp_path / "clone" / script.name).read_bytes() == script.read_bytes()
