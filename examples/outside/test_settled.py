"""The gate of settled.py. In this folder: `pytest`."""

import subprocess
import sys

from settled import two_closes

import flame
from flame.config.experiments import load


def test_the_rule_commits_alike_in_both_worlds(parity_ladder):
    (found,) = load().resolve("settling", only=["settled"], seeds=[1])
    parity_ladder(
        found.condition,
        real={"wait": False, "workers": 1},
        require=["own_rule", "server_settled"],
        rungs=[two_closes],
    )


def test_only_the_flag_makes_a_difference(tmp_path):
    def simulated(experiment, baseline):
        (found,) = load().resolve(experiment, only=[baseline], seeds=[1])
        return flame.run(found.condition, runs=tmp_path).path

    def diff(*runs):
        command = [sys.executable, "-m", "flame", "diff", *runs]
        return subprocess.run(command, capture_output=True, check=False).returncode

    fluxtune = simulated("flag-off", "fluxtune")
    assert diff(fluxtune, simulated("flag-off", "settled_off")) == 0
    assert diff(fluxtune, simulated("settling", "settled")) == 1
