"""No run of a sweep sees what another has left in its process."""

from itertools import islice

import pytest

import flame
from flame.launch.sweeping.crew import Crew, Job
from flame.launch.sweeping.places import Processes, shares_of_cores
from flame.launch.ui import Ui

SELECTOR = """
import mimetypes
from flame.policies.select import Random

class Leaving(Random):
    type: str = "leaving:Leaving"

    def choose(self, view, want, state):
        assert mimetypes.suffix_map.setdefault(".seed", view.seed) == view.seed
        return super().choose(view, want, state)
"""


@pytest.mark.slow
def test_state_in_a_library_does_not_reach_the_next_run(tmp_path, monkeypatch):
    (tmp_path / "leaving.py").write_text(SELECTOR)
    monkeypatch.syspath_prepend(tmp_path)
    settings = {"baseline": "fedavg", "select": "leaving:Leaving", "stop": {"rounds": 1}}
    conditions = [flame.Condition(**settings, seed=seed) for seed in (1, 2)]
    jobs = [Job(each, flame.World(), "two", tmp_path / "runs") for each in conditions]
    crew = Crew(Processes(1), print)
    ends = [end for _, end in crew.carry_out(jobs, lambda job: crew.run(job, Ui()))]
    assert [getattr(end, "verdict", end) for end in ends] == ["COMPLETED"] * 2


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
