"""`expt_scripts/run_sequential.sh`: which Python it takes, and which run-set."""

import os
import shutil
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import pytest

from tests.waiting import COMMAND_S

SCRIPTS = Path(__file__).parents[2] / "expt_scripts"


@pytest.fixture
def clone(tmp_path):
    """Return a function that runs the script in a clone without `.venv`, where `make` fails."""
    shutil.copytree(SCRIPTS, tmp_path / "expt_scripts")
    (tmp_path / "bin").mkdir()

    def stand_in(name, text):
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / "bin" / name).chmod(0o755)

    def run(python_options, *arguments):
        stand_in("make", 'echo "$@" > made; exit 1')
        stand_in("python3", f'exec "{sys.executable}" {python_options} "$@"')
        environment = os.environ | {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}"}
        environment.pop("FLAME_PYTHON", None)
        command = ["expt_scripts/run_sequential.sh", *arguments]
        return subprocess.run(
            command,
            check=False,
            cwd=tmp_path,
            env=environment,
            capture_output=True,
            text=True,
            timeout=COMMAND_S,
        )

    return run


@pytest.mark.slow
def test_the_active_environment_is_used(clone, tmp_path):
    shortcut = "method.estimator={type: from_gradient, compare_every: 5}"
    done = clone("", "toy", "--only", "fwdllm", "--set", shortcut)
    assert done.returncode == 0, done.stderr
    assert "fwdllm, sim: slopes differ from central differences by 0.0" in done.stdout
    assert not (tmp_path / "made").exists()


def test_without_flame_it_is_set_up_or_the_failure_is_explained(clone, tmp_path):
    done = clone("-S -E", "toy")
    assert (tmp_path / "made").read_text().split() == ["-C", str(tmp_path), "setup"]
    assert (done.returncode, "hint: pip install" in done.stderr) == (2, True)


@pytest.mark.parametrize(
    ("arguments", "runs_quick"),
    [
        ("--mode both", True),
        ("--only toy --set stop.cycles=2 --k 3", True),
        ("--mode both toy", False),
        ("--run-set=toy", False),
        ("--experiments mine.yaml", False),
        ("--mode both --help", False),
        ("--unknown", False),
        ("", False),
    ],
)
def test_quick_is_the_default_run_set(arguments, runs_quick, monkeypatch):
    monkeypatch.syspath_prepend(SCRIPTS)
    assert import_module("run_sequential").names_no_run_set(arguments.split()) == runs_quick
