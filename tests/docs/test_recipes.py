"""The recipes of CONTRIBUTING.md work: their changes fit, and then their commands do."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from textwrap import dedent

import pytest

from tests.docs.pages import ROOT
from tests.waiting import COMMAND_S

RECIPES = (ROOT / "CONTRIBUTING.md").read_text("utf-8").partition("\n## Recipes\n")[2]
COPIED = ("bench", "docs", "examples", "flame", "parity", "studies/optimizations", "tests")


def parts(language, start):
    """Yield the first line and the rest of each part of the blocks in this language."""
    for block in re.findall(rf"```{language}\n(.*?) *```", RECIPES, re.DOTALL):
        for part in re.split(rf"^{re.escape(start)}", dedent(block), flags=re.MULTILINE)[1:]:
            yield part.split("\n", 1)


def changed_files():
    """Return the text of each file after all recipes."""
    texts = {}
    for name, change in parts("diff", "--- "):
        lines = change.splitlines(keepends=True)
        old, new = ("".join(line[1:] for line in lines if line[0] != sign) for sign in "+-")
        if old:
            text = texts.get(name) or (ROOT / name).read_text("utf-8")
            assert text.count(f"\n{old}") == 1, f"the recipe doesn't fit {name}:\n{old}"
            new = text.replace(f"\n{old}", f"\n{new}")
        texts[name] = new
    return texts


def test_each_change_fits_the_source():
    texts = changed_files()
    assert "flame/analysis/measures.py" in texts
    for name, text in texts.items():
        compile(text, name, "exec")


@pytest.mark.slow
@pytest.mark.real
def test_the_commands_work_after_the_changes(tmp_path):
    for name in COPIED:
        shutil.copytree(ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("runs"))
    for name in ("pyproject.toml", "experiments.yaml"):
        shutil.copy(ROOT / name, tmp_path)
    for name, text in changed_files().items():
        (tmp_path / name).write_text(text, "utf-8")
    reference = "docs.site.settings", "max_update_norm"
    for command, expected in (*parts("console", "$ "), reference):
        done = subprocess.run(
            [sys.executable, "-m", *shlex.split(command)],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(tmp_path), "COLUMNS": "200"},
            capture_output=True,
            encoding="utf-8",
            timeout=COMMAND_S,
            check=False,
        )
        printed = done.stdout + done.stderr
        assert done.returncode == 0, f"{command}\n{printed}"
        assert expected.strip() in printed, command
