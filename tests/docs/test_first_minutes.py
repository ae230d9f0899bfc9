"""A clone works, or says why it doesn't, before anything is installed."""

import os
import shutil
import subprocess
import sys
from functools import partial

import pytest

from tests.docs.pages import ROOT
from tests.waiting import COMMAND_S

run = partial(subprocess.run, capture_output=True, text=True, timeout=COMMAND_S)


@pytest.mark.parametrize("goal", ["demo", "setup"])
def test_make_names_a_python_that_is_too_old(tmp_path, goal):
    for name in ("Makefile", "pyproject.toml", "constraints.txt"):
        shutil.copy(ROOT / name, tmp_path)
    (tmp_path / "sitecustomize.py").write_text("import sys; sys.version_info = (3, 9, 6)")
    as_old = os.environ | {"PYTHONPATH": str(tmp_path)}
    done = run(["make", goal, f"PYTHON={sys.executable}"], cwd=tmp_path, env=as_old)
    assert f"needs Python 3.11 or newer, but {sys.executable} is 3.9\n" in done.stderr
    assert not (tmp_path / ".venv").exists()


def test_scripts_keep_their_line_ends_under_autocrlf(tmp_path):
    script = ROOT / "expt_scripts" / "run_sequential.sh"
    for file in (ROOT / ".gitattributes", script):
        shutil.copy(file, tmp_path)
    for command in ("init", "add .", "checkout-index --all --prefix=clone/"):
        run(["git", "-c", "core.autocrlf=true", *command.split()], cwd=tmp_path, check=True)
    assert (tmp_path / "clone" / script.name).read_bytes() == script.read_bytes()
