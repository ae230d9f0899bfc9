"""`flame clean`: processes that a run left behind are found and ended.

Processes of running runs, and unrelated processes, are left alone.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from flame.launch.folder.leftover_processes import clean, trace, traces
from flame.system.processes import apart_from_terminal

PYTHON = sys._base_executable if sys.platform == "win32" else sys.executable
"""On Windows, the Python of a venv is a launcher with another pid."""
LEADER = (
    "import os, time; os.environ['FLAME_PROCESS_GROUP'] = str(os.getpid());"  # for Windows
    " print('up', flush=True); time.sleep(3600)"
)
STRANGER = [PYTHON, "-c", LEADER]
SLEEP = [*STRANGER, "from multiprocessing.forkserver import main"]
"""Like the processes of a run, which come from a fork server."""
STUBBORN = [
    PYTHON,
    "-c",
    f"import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); {LEADER}",
    "multiprocessing.forkserver",
]

Started = list[subprocess.Popen[bytes]]


@pytest.fixture
def started() -> Iterator[Started]:
    """Processes that this test started. They are ended after it."""
    processes: Started = []
    yield processes
    for process in processes:
        process.kill()
        process.wait()
        assert process.stdout is not None
        process.stdout.close()


def start_process(started: Started, command: list[str] = SLEEP) -> subprocess.Popen[bytes]:
    """Start a process in its own group, and wait until it runs."""
    process = subprocess.Popen(command, stdout=subprocess.PIPE, **apart_from_terminal(0))
    started.append(process)
    assert process.stdout is not None
    process.stdout.readline()
    return process


def record(runs: Path, **pids: int | None) -> Path:
    """Write a run directory that lists these process ids."""
    run = runs / "20260101T101500Z_toy_fwdllm_n10_s1_real"
    run.mkdir(parents=True)
    (run / "launcher.json").write_text(json.dumps(pids))
    return run


def finished_pid(started: Started) -> int:
    """Return the process id of a process that has ended."""
    process = start_process(started)
    process.kill()
    process.wait()
    return process.pid


def test_processes_without_their_launcher_are_found(tmp_path: Path, started: Started) -> None:
    child, broker = start_process(started), start_process(started)
    record(tmp_path, pid=finished_pid(started), group=child.pid, broker=broker.pid)
    (found,) = traces(tmp_path)
    assert (found.stray, found.going) == (True, False)
    assert found.others == tuple(sorted((child.pid, broker.pid)))


def test_a_run_with_a_living_launcher_is_running(tmp_path: Path, started: Started) -> None:
    launcher, child = start_process(started), start_process(started)
    record(tmp_path, pid=launcher.pid, group=child.pid)
    (found,) = traces(tmp_path)
    assert (found.going, found.stray, found.launcher) == (True, False, launcher.pid)
    assert clean([found]) == []
    assert child.poll() is None, "not ours to end"
    (found.run / "verdict.json").write_text("{}")
    assert traces(tmp_path) == [], "it has ended, and its launcher sees its children out"


def test_the_run_of_this_process_is_not_reported(tmp_path: Path) -> None:
    record(tmp_path, pid=os.getpid())
    assert traces(tmp_path) == []


def test_a_reused_process_id_is_not_reported(tmp_path: Path, started: Started) -> None:
    stranger = start_process(started, STRANGER)
    run = record(tmp_path, pid=stranger.pid, group=stranger.pid, broker=stranger.pid)
    before = time.time() - 3600
    os.utime(run / "launcher.json", (before, before))
    assert traces(tmp_path) == []


def test_a_folder_from_elsewhere_cannot_name_programs_to_end(
    tmp_path: Path, started: Started
) -> None:
    """It was copied just now, so all programs here are older than its files."""
    mine = start_process(started, STRANGER)
    record(tmp_path, pid=finished_pid(started), group=mine.pid, broker=mine.pid)
    assert traces(tmp_path) == []
    assert clean(traces(tmp_path)) == []
    assert mine.poll() is None


@pytest.mark.parametrize("pid", ["1", -1, 2**80, [1], {}, 1.5, True])
def test_a_process_id_that_is_none_is_ignored(tmp_path: Path, pid: Any) -> None:
    run = record(tmp_path, pid=pid, group=pid, broker=pid)
    assert not trace(run).stray


def test_an_empty_folder_has_no_strays(tmp_path: Path, started: Started) -> None:
    assert traces(tmp_path) == []
    run = record(tmp_path, pid=finished_pid(started))
    assert traces(tmp_path) == []
    for damaged in ("{", "[1]"):
        (run / "launcher.json").write_text(damaged)
        assert traces(tmp_path) == []
    assert not trace(tmp_path / "nowhere").stray


@pytest.mark.parametrize("command", [SLEEP, STUBBORN], ids=["obedient", "stubborn"])
def test_strays_are_ended(
    tmp_path: Path, started: Started, monkeypatch: pytest.MonkeyPatch, command: list[str]
) -> None:
    monkeypatch.setattr("flame.launch.folder.leftover_processes.GRACE_S", 0.3)
    child = start_process(started, command)
    record(tmp_path, pid=finished_pid(started), group=child.pid)
    assert clean(traces(tmp_path)) == []
    assert not psutil.pid_exists(child.pid)
    assert traces(tmp_path) == []
