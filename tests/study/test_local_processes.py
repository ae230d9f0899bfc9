"""No run of a sweep sees what another has left in its process."""

import sys
from itertools import islice

import pytest
import torch

import flame
from flame.launch.progress_ui import Ui
from flame.study.local_processes import Leftovers, Processes, shares_of_cores
from flame.study.run_queue import QueuedRun, RunQueue

SELECTOR = """
import functools, mimetypes, os
from flame.policies.select import Random

kept = functools.cache(dict)
{at_import}

class Leaving(Random):
    type: str = "leaving:Leaving"

    def choose(self, view, want, state):
        assert kept().setdefault("seed", view.seed) == view.seed
        assert {store}.setdefault(".seed", str(view.seed)) == str(view.seed)
        return super().choose(view, want, state)
"""
ONLY_ONCE = "assert not hasattr(functools, '_registered'); functools._registered = True"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("may_fork", "store", "at_import", "processes"),
    [
        (True, "mimetypes.suffix_map", "", 2),
        (False, "mimetypes.suffix_map", "", 2),
        (False, "os.environ", "", 1),
        (False, "{}", ONLY_ONCE, 2),
    ],
    ids=["fork", "library", "environment", "second import fails"],
)
@pytest.mark.warns("has nothing to choose")
def test_state_does_not_reach_the_next_run(
    may_fork, store, at_import, processes, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    if not may_fork:
        monkeypatch.setattr("flame.system.processes.CAN_FORK", False)
        monkeypatch.setattr("flame.study.local_processes.preloaded_modules", list)
    (tmp_path / "leaving.py").write_text(SELECTOR.format(store=store, at_import=at_import))
    settings = {"baseline": "fedavg", "select": "leaving:Leaving", "stop": {"rounds": 1}}
    conditions = [flame.Condition(**settings, seed=seed) for seed in (1, 2)]
    jobs = [QueuedRun(each, flame.World(), "two", tmp_path / "runs") for each in conditions]
    run_queue = RunQueue(Processes(1), print)
    ends = [end for _, end in run_queue.carry_out(jobs, lambda job: run_queue.run(job, Ui()))]
    del sys.modules["leaving"]
    assert [getattr(end, "verdict", end) for end in ends] == ["COMPLETED"] * 2
    launchers = {(end.path / "launcher.json").read_text() for end in ends}
    assert len(launchers) == processes


def test_a_switch_or_a_patch_of_torch_spoils_a_process(monkeypatch):
    monkeypatch.setattr("gc.collect", int)  # it takes long beside the other tests' modules
    leftovers = Leftovers()
    assert leftovers.clear()
    with torch.no_grad():
        assert not leftovers.clear()
    monkeypatch.setattr(torch.nn.Linear, "forward", lambda self, x: x)
    assert not leftovers.clear()


@pytest.mark.parametrize(
    ("cores", "at_once", "runs", "shares"),
    [
        (2, 2, 5, [1, 1, 1, 1, 2]),
        (2, 2, 4, [1, 1, 1, 1]),
        (8, 3, 5, [2, 2, 2, 4, 4]),
        (8, 3, 0, [2, 2, 2, 2]),
        (1, 2, 3, [1, 1, 1]),
    ],
)
def test_the_last_runs_share_all_cores(cores, at_once, runs, shares):
    assert [*islice(shares_of_cores(cores, at_once, runs), len(shares))] == shares
