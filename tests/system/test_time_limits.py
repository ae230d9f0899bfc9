"""Limits on wall time and CPU time."""

import math
import subprocess
import sys
from itertools import count

import pytest

import flame
from flame.runtime.storage.checkpoint import Checkpoints
from flame.system import time_limits
from flame.system.time_limits import Ceilings
from tests.waiting import COMMAND_S

pytestmark = pytest.mark.slow

BURN = "import time\nwhile time.process_time() < 1.5: pass\nprint(flush=True)\ninput()"


def test_waiting_uses_wall_time_and_no_cpu_time(monkeypatch):
    of_wall, of_cpu = Ceilings(100, None), Ceilings(None, 100)
    assert of_wall.reached() is None
    monkeypatch.setattr(time_limits, "monotonic", lambda: math.inf)
    assert of_wall.reached() == "the limit on wall time was reached"
    assert of_cpu.reached() is None


def test_a_child_counts_also_after_its_end(monkeypatch):
    monkeypatch.setattr(time_limits, "LOOK_S", 0)
    limits = Ceilings(None, 1.2)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", BURN], **pipes) as child:
        child.stdout.readline()
        assert limits.reached() == "the limit on CPU time was reached"
        child.communicate(b"\n", COMMAND_S)
    assert limits.reached() == "the limit on CPU time was reached"


def test_a_simulation_ends_at_its_cpu_time_and_can_go_on(tmp_path, monkeypatch):
    # Each look at the clock takes a CPU second, and no checkpoint saves the rounds that were made.
    seconds = count()
    monkeypatch.setattr("flame.launch.simulation.Checkpoints", lambda *own: Checkpoints(*own[:-1]))
    monkeypatch.setattr(time_limits, "LOOK_S", 0)
    monkeypatch.setattr(Ceilings, "_cpu_so_far", lambda self: next(seconds))
    condition = flame.Condition(baseline="fedavg", stop={"rounds": 10**6, "cpu_s": 300})
    world = flame.World(checkpoint=10**6, pool=0)
    first = flame.run(condition, world, runs=tmp_path)
    assert (first.verdict, first.reason) == ("WALL_CEILING", "the limit on CPU time was reached")
    rounds = first.frame("agg_round").height
    second = flame.run(condition, world, runs=tmp_path, resume=True)
    assert second.path == first.path
    assert second.frame("agg_round").height > rounds
