"""A scheduler has its own default of `refill`, which its stored condition doesn't tell."""

from pathlib import Path

import pytest
import torch

import flame
from flame.store.rundir import RunDir

pytestmark = pytest.mark.slow

SCRIPT = """
from pathlib import Path
import flame, torch
ROOT = Path.cwd()

class Points(flame.Task):
    def model(self):
        return torch.nn.Linear(1, 2)

    def train(self):
        return torch.linspace(-1, 1, 24)[:, None], torch.arange(24) // 12

    def test(self):
        return torch.tensor([[-2.0], [2.0]]), torch.arange(2)

class Buffered(flame.Scheduler):
    def schedule(self, server):
        if ROOT.is_dir() and len(server.waiting) >= server.goal:
            server.combine(server.waiting)
"""
RULES = [{}, {"refill": "at_close"}]


def conditions(main, **more):
    shared = {"task": main.Points(), "clients": 3, "buffer_size": 2, "stop": {"rounds": 2}}
    return [flame.Condition(method=main.Buffered(), **shared, **more, **rule) for rule in RULES]


def paths_of(both):
    paths = [flame.run(each, resume=True).path for each in both]
    assert [RunDir(path).condition.refill for path in paths] == ["at_arrival", "at_close"]
    return paths


def test_each_rule_keeps_its_run_in_a_moved_script(kernel):
    def run_in(folder):
        file = str(Path(folder, "train.py").absolute())
        return paths_of(conditions(kernel()(f"__file__ = {file!r}{SCRIPT}")))

    assert run_in(".") == run_in("scripts")


def test_runs_with_two_rules_are_no_pair(kernel):
    one, other = map(RunDir, paths_of(conditions(kernel()(SCRIPT))))
    assert not one.pairs_with(other)


def test_runs_before_and_after_an_edit_of_a_file_are_no_pair(kernel):
    def runs_from(weight):
        torch.save({"weight": torch.full((2, 1), weight), "bias": torch.zeros(2)}, "first.pt")
        return [*map(RunDir, paths_of(conditions(kernel()(SCRIPT), start_from="first.pt")))]

    before, after = runs_from(0.0), runs_from(1.0)
    assert not any(old.pairs_with(new) for old in before for new in after)
