"""`python -m flame` is the command `flame`."""

import subprocess
import sys

import pytest

from tests.waiting import COMMAND_S


@pytest.mark.slow
def test_a_file_in_the_current_folder_replaces_no_module(tmp_path):
    for name in ("parity", "random", "typer"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a file of the user')")
    for words in ("run local --only fedavg --yes", "check runs"):
        command = [sys.executable, "-m", "flame", *words.split()]
        printed = subprocess.check_output(command, cwd=tmp_path, text=True, timeout=COMMAND_S)
    assert "0 failed" in printed
