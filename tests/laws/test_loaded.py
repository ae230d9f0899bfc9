"""A simulation loads nothing of real runs and testbeds."""

import subprocess
import sys

import pytest

from tests.waiting import COMMAND_S

IN_PYTHON = """
import flame
from flame.examples.algorithms.handwriting import Digits

run = flame.run(flame.Condition(task=Digits(), method=flame.FedAvg(), stop={"rounds": 1}))
assert run.curve().height
"""
AS_COMMAND = """
from flame.cli import app

words = "run toy --yes"
assert not app(words.split(), standalone_mode=False)
"""
REPORT = """
import sys

assert "flame.runtime.simulation" in sys.modules
real = ("flame.real", "flame.testbed", "paho", "amqtt")
print("loaded:", [name for name in sys.modules if name.startswith(real)])
"""


@pytest.mark.slow
@pytest.mark.parametrize("script", [IN_PYTHON, AS_COMMAND], ids=["flame.run", "flame run toy"])
def test_a_simulation_needs_no_code_of_real_runs(script, tmp_path):
    command = [sys.executable, "-c", script + REPORT]
    done = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, timeout=COMMAND_S, check=False
    )
    assert done.stdout.endswith("loaded: []\n"), done.stdout + done.stderr
