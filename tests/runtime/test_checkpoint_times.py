"""When a simulation writes checkpoints without being told a number of commits."""

import signal
from unittest.mock import Mock

import pytest

import flame
from flame.launch.progress_ui import Ui
from flame.launch.run import RunJob
from flame.runtime.storage import checkpoint
from flame.runtime.storage.checkpoint import Checkpoint, Checkpoints


@pytest.mark.parametrize(
    ("round_s", "write_s", "versions"),
    [
        (60, 0.01, range(60)),
        (2, 0.01, range(0, 60, 3)),
        (0.1, 0.01, [0, 25, 50]),
        (3, 1, [0, 40, 53]),
    ],
    ids=["slow rounds", "usual", "fast rounds", "large model"],
)
def test_time_decides(round_s, write_s, versions, tmp_path, monkeypatch):
    spent, written = [], []
    monkeypatch.setattr(checkpoint, "perf_counter", lambda: sum(spent))
    monkeypatch.setattr(Checkpoint, "write", lambda self, run: spent.append(write_s))
    keep = Checkpoints(tmp_path, Mock(), flame.World()).keep
    for version in range(60):
        written += [version] * keep(version, Mock())
        spent.append(round_s)
    assert written == [*versions]
    assert len(written) * write_s < sum(spent) / 40


class Stopping(Ui):
    def closed(self, now_ns, wall_s, at, in_flight):
        if at.model_version == 3:
            signal.raise_signal(signal.SIGTERM)


@pytest.mark.slow
@pytest.mark.parametrize("baseline", ["fedavg", "fedbuff"])
def test_a_stopped_run_keeps_all_its_rounds(baseline, tmp_path):
    condition = flame.Condition(baseline=baseline, stop={"rounds": 6})
    stopped = RunJob(condition, runs=tmp_path).make(Stopping())
    assert Checkpoint.read(stopped.path).state.server.cycle.progress.model_version == 3
    resumed = flame.run(condition, runs=tmp_path, resume=True)
    whole = flame.run(condition, runs=tmp_path / "whole")
    assert resumed.path == stopped.path
    assert resumed.frame("agg_round")["model"].equals(whole.frame("agg_round")["model"])
