"""What the README shows is what flame prints, and its figures are those of the manual."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from bench.manual.walkthroughs import BLOCK, wording
from tests.docs.pages import ROOT
from tests.waiting import COMMAND_S

README = (ROOT / "README.md").read_text()
BLOCKS = {kind: text for kind, _, text in BLOCK.findall(README)}
NUMBER = r"\d+(?:\.\d+|e-\d+| of \d+)?"


def printed(command, folder):
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    environment = os.environ | {"PATH": path, "COLUMNS": "140", "FLAME_DATA": str(folder / "data")}
    return subprocess.check_output(
        command, shell=True, cwd=folder, env=environment, text=True, timeout=COMMAND_S
    )


def test_the_program_prints_its_table_and_no_warning(tmp_path):
    (tmp_path / "program.py").write_text(BLOCKS["python"])
    tables = printed("python program.py 2>&1", tmp_path), BLOCKS["text"]
    assert wording(tables[0]) == wording(tables[1])
    found, shown = (
        [*map(float, re.findall(r"(-?\d+\.\d+)(?: ±|×? \(-?\d)", table))] for table in tables
    )
    assert len(shown) == 4
    for now, written in zip(found, shown, strict=True):
        # On another processor, a seed may reach the target a round later.
        is_accuracy = written < 1
        assert now == pytest.approx(written, abs=0.005 if is_accuracy else 0.1 * written)
    [lowest_speedup] = re.findall(f"× \\(({NUMBER}),", tables[0])
    assert float(lowest_speedup) > 2


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.text
def test_the_four_commands_print_their_lines(tmp_path):
    for folder in ("expt_scripts", "examples/fwdllm", "data/r8"):
        shutil.copytree(ROOT / folder, tmp_path / folder, ignore=shutil.ignore_patterns("prefix"))
    # The figures' own runs take minutes, so those of the first command stand in.
    figures = yaml.safe_load((ROOT / "figs.yaml").read_text())
    for name, arm in figures["arms"].items():
        arm.update(run_set="quick-pairs", baseline=re.sub("fluxtune_.*", "fluxtune", name))
    (tmp_path / "figs.yaml").write_text(yaml.safe_dump(figures))
    shown = re.findall(r"\$ (.*)\n(.*)", BLOCKS["console"].replace("both", "both --no-wait"))
    assert shown
    for command, line in shown:
        pattern = " +".join(map(re.escape, line.split())).replace("…", r"\S+")
        assert re.search(pattern, printed(f"{command} 2>&1", tmp_path)), command


def test_each_result_has_the_numbers_of_the_section_that_it_cites():
    sections = (ROOT / "docs" / "validation.md").read_text().lower().split("\n## ")
    by_anchor = {section.partition("\n")[0].replace(" ", "-"): section for section in sections}
    results = re.findall(r"\[([^]]+)\]\(docs/validation\.md#([\w-]+)\)", README)
    assert results
    for claim, anchor in results:
        assert all(each in by_anchor[anchor] for each in re.findall(NUMBER, claim) or [claim]), (
            claim
        )
