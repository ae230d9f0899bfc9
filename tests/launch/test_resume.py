"""A simulation that was killed and resumed ends like an uninterrupted one.

Its telemetry and journal are the same, except for measured values.
"""

import subprocess
import sys
from pathlib import Path
from random import Random
from typing import Any

import pytest

import flame
from flame.config import Condition, World
from flame.launch.run import resume
from flame.runtime.replay import replay
from flame.runtime.storage.checkpoint import Checkpoint, NoCheckpoint
from flame.store.rundir import RunDir
from tests.launch.interrupted import (
    CHOOSING,
    LOCAL,
    PLAIN,
    SYNC,
    books,
    cut_short,
    dying,
)
from tests.waiting import COMMAND_S

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("shape", "every"),
    [(PLAIN, 1), (SYNC, 7), (LOCAL, 3), (CHOOSING, 5)],
    ids=["async", "sync", "local", "choosing"],
)
def test_a_run_killed_at_any_step_ends_like_an_uninterrupted_one(
    shape: dict[str, Any], every: int, tmp_path: Path
) -> None:
    condition, world = Condition.model_validate(shape), World(checkpoint=every)
    whole = flame.run(condition, world, runs=tmp_path)
    steps, expected = sum(node.steps for node in replay(whole.path)), books(whole.path)
    for at in Random(every).sample(range(condition.clients + 2, steps), 2):
        path = cut_short(condition, world, tmp_path, at)
        resumed = resume(path, condition, world)
        assert (resumed.verdict, resumed.reason, resumed.accepts) == (
            whole.verdict,
            whole.reason,
            whole.accepts,
        )
        assert books(path) == expected
    assert not [node for node in replay(path) if node.difference or node.skipped]


def test_a_run_can_be_killed_several_times(tmp_path: Path) -> None:
    condition, world = Condition.model_validate(PLAIN), World(checkpoint=3)
    whole = flame.run(condition, world, runs=tmp_path)
    steps = sum(node.steps for node in replay(whole.path))
    path = cut_short(condition, world, tmp_path, steps // 4)
    for at in (steps // 2, steps * 3 // 4):
        with dying(at):
            assert resume(path, condition, world).verdict == "CRASH"
    resume(path, condition, world)
    assert books(path) == books(whole.path)


def test_checkpoints_are_written_at_the_requested_interval(tmp_path: Path) -> None:
    condition = Condition.model_validate(PLAIN)
    done = flame.run(condition, World(checkpoint=4), runs=tmp_path)
    version = Checkpoint.read(done.path).state.server.cycle.progress.model_version
    assert done.commits - 4 < version <= done.commits
    assert version % 4 == 0
    with pytest.raises(NoCheckpoint, match="before its first checkpoint"):
        Checkpoint.read(flame.run(condition, World(checkpoint=0), runs=tmp_path).path)


@pytest.mark.parametrize(
    ("asked", "kept"), [([], 0), (["--checkpoint", "2"], 4), (["--checkpoint", "0"], None)]
)
def test_the_flag_sets_the_interval(
    asked: list[str], kept: int | None, flame: Any, tmp_path: Path, monkeypatch
) -> None:
    monkeypatch.setattr("flame.runtime.storage.checkpoint.EVERY_S", COMMAND_S)
    assert flame("run", "small", "--only", "plain", *asked).exit_code == 0
    (path,) = (tmp_path / "runs").iterdir()
    assert (path / "checkpoint").exists() == (kept is not None)
    assert kept is None or Checkpoint.read(path).state.server.cycle.progress.model_version == kept
    assert flame("run", "small", "--checkpoint", "-1").exit_code == 2


def test_a_checkpoint_is_accepted_by_its_format_not_by_the_source(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    done = flame.run(Condition.model_validate(PLAIN), runs=tmp_path)
    monkeypatch.setattr("flame.runtime.storage.checkpoint.code_digest", lambda: "0.0.0+else")
    assert Checkpoint.read(done.path).state.server.accepts <= done.accepts
    monkeypatch.setattr("flame.runtime.storage.checkpoint.FORMAT", b"FLC9")
    with pytest.raises(NoCheckpoint, match="format of another version"):
        Checkpoint.read(done.path)


def command(*args: str, runs: Path) -> "subprocess.CompletedProcess[str]":
    """Start `flame ...` in a new process."""
    return subprocess.run(
        [sys.executable, "-c", "from flame.cli import main; main()", *args],
        cwd=runs,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )


SIGNALLED_RUN = """
import psutil, signal, sys
from pathlib import Path
import flame
from flame.launch.run import RunJob
from flame.launch.progress_ui import Ui

class Signalling(Ui):
    def closed(self, now_ns, wall_s, at, in_flight):
        if at.cycle == 37:
            exec(sys.argv[2])

condition = flame.Condition.model_validate_json(sys.argv[1])
RunJob(condition, flame.World(checkpoint=5), runs=Path("cut")).make(Signalling())
"""


@pytest.mark.parametrize(
    ("sent", "ending"),
    [("signal.raise_signal(signal.SIGINT)", "INTERRUPTED"), ("psutil.Process().kill()", None)],
)
def test_the_command_resumes_after_ctrl_c_and_after_a_kill(sent, ending, tmp_path):
    condition = Condition.model_validate(PLAIN)
    whole = flame.run(condition, World(checkpoint=5), runs=tmp_path)
    signalled = [sys.executable, "-c", SIGNALLED_RUN, condition.model_dump_json(), sent]
    subprocess.run(signalled, cwd=tmp_path, timeout=COMMAND_S, check=False)
    (path,) = (tmp_path / "cut").iterdir()
    verdict = RunDir(path).verdict
    assert (verdict and verdict.verdict) == ending
    assert Checkpoint.read(path).state.server.cycle.progress.model_version > 0
    done = command("resume", str(path), runs=tmp_path)
    assert done.returncode == 0, done.stderr
    assert "COMPLETED" in done.stderr
    assert books(path) == books(whole.path)


def without(path: Path, *names: str) -> None:
    """Remove files from a run, and make its launcher look dead."""
    for name in (*names, "launcher.json"):
        (path / name).unlink()


@pytest.mark.parametrize(
    ("missing", "name"),
    [
        ([], "COMPLETED"),
        (["condition.json"], "run directory"),
    ],
    ids=["ended", "no run"],
)
def test_resuming_an_incomplete_run_is_refused(
    missing: list[str], name: str, refused: Any, tmp_path: Path
) -> None:
    done = flame.run(Condition.model_validate(PLAIN | {"stop": {"cycles": 3}}), runs=tmp_path)
    without(done.path, *missing)
    refused(["resume", str(done.path)], done.path.name, name)


def test_resuming_a_running_run_is_refused(refused: Any, tmp_path: Path) -> None:
    done = flame.run(Condition.model_validate(PLAIN | {"stop": {"cycles": 3}}), runs=tmp_path)
    (done.path / "verdict.json").unlink()
    refused(["resume", str(done.path)], done.path.name, "running")
