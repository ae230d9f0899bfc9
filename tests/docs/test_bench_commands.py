"""Each command of `bench` that a guide cites still runs, at its smallest size."""

import re
import shlex
import subprocess
import sys
from importlib import import_module

import pytest

from bench.faults.planted_bugs import PLANTED, ROOT, Bug
from flame.config.files.yaml_files import read_file
from tests.waiting import COMMAND_S

SMALLEST = {
    "faults.crowded_figures": ("ablation", "4 of 4 figures fit"),
    "faults.explainer": ("--each 1 --causes LOGIC", "LOGIC"),
    "faults.free_runs": ("1", "1 of 1 twins are equal"),
    "faults.kill_matrix": ("--blow 'KILL worker' --moment middle", "1 blows"),
    "faults.mistakes": ("bench/planted/mistakes/fit_reads_server_global.py", "the line of 1"),
    "faults.mutants": ("--count 0", r"0 of \d{3,} mutants"),
    "faults.planted_bugs": ("weights-with-every-job", "failed on 1 of 1 bugs.* cause of 1"),
    "faults.swarm": ("0 1", "1"),
    "manual.walkthroughs": ("algorithms", "algorithms"),
    "original.learning": ("", "commit of FwdLLM"),
    "peers": ("rounds --entries torch flame:bare --turns 2", "Each had 2 turns"),
    "references.forward_costs": ("traffic", "37.1 MB sent, 9.1 MB"),
    "references.links": ("cost", "1000 at work, async"),
    "references.system_models": ("", "Little's law"),
    "speed.ratios": ("--only own-server --turns 1", r"own-server +\d"),
    "speed.reuse": ("--repeats 1", r"a repeat costs 0\.\d"),
    "speed.online_rule": ("--clients 3000 --repeats 1", "fedbuff, coin: .* times"),
    "speed.surrogate_scale": ("--clients 2000 --accepts 300", "2000 .* MB"),
    "speed.host": ("--only femnist --turns 1", r"femnist +\d.* ms"),
    "speed.passes": ("minilm", r"chunk 10: +\d{3} calls"),
}
"""The arguments of each command, and a pattern of what it prints."""
LEFT_OUT = {
    "manual.tutorial": "`write` changes the checkout; tests/results/test_notebook.py has its parts",
    "original.cifar": "one seed takes minutes, and its records have a fixed size",
    "original.records": "one seed takes a minute, and tests/schedules simulates its records",
    "peers.study": "its smallest size is a whole study, which takes minutes",
    "references.authors": "one seed takes most of a minute, and its records have a fixed size",
    "speed.fused": "it only takes times, and tests/tasks/kernels has its kernels",
    "references.hardware.shipped": "it needs timm and torchvision, and rewrites the devices",
}


def test_each_cited_command_is_started_or_named():
    guides = [ROOT / "README.md", ROOT / "CONTRIBUTING.md", *ROOT.glob("docs/*.md")]
    text = "\n".join(guide.read_text() for guide in guides)
    assert {*re.findall(r"python -m bench\.([\w.]*\w)", text)} <= {*SMALLEST, *LEFT_OUT}


@pytest.mark.slow
@pytest.mark.release
@pytest.mark.real
@pytest.mark.text
@pytest.mark.parametrize("module", SMALLEST)
def test_a_command_runs(module):
    arguments, printed = SMALLEST[module]
    command = [sys.executable, "-m", f"bench.{module}", *shlex.split(arguments)]
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, timeout=COMMAND_S, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(printed, done.stdout), done.stdout


@pytest.mark.slow
@pytest.mark.parametrize("module", LEFT_OUT)
@pytest.mark.release
def test_a_command_that_is_left_out_can_be_imported(module):
    is_package = ROOT.joinpath("bench", *module.split(".")).is_dir()
    assert import_module(f"bench.{module}{'.__main__' * is_package}").__doc__


def test_each_planted_bug_still_fits_the_source():
    for file in PLANTED.rglob("*.yaml"):
        for edit in Bug.model_validate(read_file(file)).edits:
            text = (ROOT / edit.file).read_text()
            assert edit.old is None or text.count(edit.old) == 1, file.name
