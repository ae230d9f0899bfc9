"""What reports say when another host rounds otherwise, or refuses a run."""

import os
import re

import pytest
import torch

import flame
from parity.reports.diff_command import main

SWITCH = "NVIDIA_TF32_OVERRIDE"
"""It makes a host one of another kind."""

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("real_replay")]


class Rounding(flame.Task):
    def model(self):
        layer = torch.nn.Linear(4, 2)
        layer.weight.data *= 1 + 1e-7 * (SWITCH in os.environ)
        return layer

    def train(self):
        return torch.eye(4).repeat(20, 1), torch.arange(80) % 2

    test = train


def test_other_first_weights_are_named(tmp_path, capsys, monkeypatch):
    condition = flame.Condition(baseline="fedavg", task=Rounding(), stop={"rounds": 1})
    monkeypatch.delenv(SWITCH, raising=False)
    here = flame.run(condition, runs=tmp_path)
    monkeypatch.setenv(SWITCH, "0")
    there = flame.run(condition, runs=tmp_path)
    assert main([str(here.path), str(there.path)]) == 1
    said = capsys.readouterr().out
    assert "other first weights" in said
    assert SWITCH in said
    assert "policies/payload" not in said


def test_a_table_has_one_note_on_all_hosts(tmp_path, monkeypatch):
    for seed, switch in enumerate("001"):
        monkeypatch.setenv(SWITCH, switch)
        flame.run(flame.Condition(baseline="fedavg", seed=seed, stop={"rounds": 1}), runs=tmp_path)
    [note] = [each for each in flame.open_runs(tmp_path).table().notes if "other hosts" in each]
    assert re.search(r" 1 with .*kernels.*, such as .*_s2_sim`$", note)


@pytest.mark.real
def test_a_crash_before_the_first_round_is_the_only_reason(tmp_path, monkeypatch):
    def refuse(watch):
        watch._ask("CRASH", "the worker has refused")

    monkeypatch.setattr("flame.real.processes.run_monitor.RunMonitor._check_callees", refuse)
    condition = flame.Condition(baseline="fedavg", stop={"rounds": 1})
    pair = flame.pair(condition, runs=tmp_path, workers=1, wait=False)
    _, reason = pair.explain().splitlines()
    assert reason.endswith("the worker has refused")
