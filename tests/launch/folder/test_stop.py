"""Stopping a run from outside.

The run ends as INTERRUPTED, its telemetry can be read, and its processes are gone.
"""

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import orjson
import psutil
import pytest

from flame.config.experiments import Experiments
from flame.launch import lifecycle
from flame.launch import run as launching
from flame.launch.folder.leftover_processes import trace
from flame.launch.folder.stop_requests import StopRequest, read_request, request_stop
from flame.store.rundir import RunDir
from tests.cli.fixtures import SECTIONS
from tests.waiting import COMMAND_S, wait_until

LONG = [
    "--only",
    "plain",
    "--set",
    "stop.cycles=100000",
    "--set",
    f"stop.wall_s={COMMAND_S}",
    "--yes",
]


@pytest.fixture
def launchers(flame: Any, tmp_path: Path) -> Iterator[list[subprocess.Popen[bytes]]]:
    """Launchers of this test, ended after it."""
    flame("runs")  # writes experiments.yaml
    started: list[subprocess.Popen[bytes]] = []
    yield started
    for process in started:
        process.kill()
        process.wait()


def launch(launchers: list[subprocess.Popen[bytes]], folder: Path, mode: str) -> Path:
    """Start a long run, wait for its first cycles, and return its directory."""
    command = [
        sys.executable,
        "-c",
        "from flame.cli import main; main()",
        "run",
        "small",
        "--mode",
        mode,
        *LONG,
    ]
    launchers.append(
        subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    )

    def with_a_cycle() -> list[Path]:
        files = folder.glob("runs/*/telemetry/*.*")
        return [file.parents[1] for file in files if b"agg_round" in file.read_bytes()]

    return wait_until(with_a_cycle, launchers[-1])[0]


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["sim", pytest.param("real", marks=pytest.mark.real)])
def test_flame_stop_ends_a_run_properly(
    flame: Any, launchers: list[subprocess.Popen[bytes]], tmp_path: Path, mode: str
) -> None:
    run = launch(launchers, tmp_path, mode)
    members = trace(run).others
    assert bool(members) == (mode == "real")
    result = flame("stop", run.name[:24])
    assert result.exit_code == 0, result.output
    assert result.stdout.split() == [run.name, "INTERRUPTED"]
    assert launchers[0].wait(COMMAND_S) == 1
    assert not any(psutil.pid_exists(pid) for pid in members)
    stored = RunDir(run)
    assert stored.verdict is not None
    assert (stored.verdict.verdict, stored.verdict.reason) == (
        "INTERRUPTED",
        "asked by `flame stop`",
    )
    assert stored.telemetry.frame("agg_round").height == stored.verdict.cycles > 0
    assert (
        "stop_asked"
        in "".join(path.read_text() for path in (run / "journal").glob("*.jsonl")).lower()
    )
    assert "no run is going on" in flame("status").stdout


@pytest.mark.slow
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT], ids=lambda signum: signum.name)
def test_a_signal_is_handled_as_soon_as_the_run_has_a_directory(
    signum: signal.Signals, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def struck(path: Path, *rest: Any) -> None:
        written(path, *rest)
        signal.raise_signal(signum)

    written = lifecycle.write_condition
    monkeypatch.setattr(lifecycle, "write_condition", struck)
    unheard: list[int] = []
    before = signal.signal(signum, lambda number, frame: unheard.append(number))
    try:
        ended = launching.run(
            Experiments(tmp_path, SECTIONS).resolve("small", only=["plain"])[0].condition,
            runs=tmp_path,
        )
    finally:
        signal.signal(signum, before)
    assert (ended.verdict, ended.reason, unheard) == ("INTERRUPTED", signum.name, [])


def test_stopping_without_a_running_run_is_refused(refused: Any, tmp_path: Path) -> None:
    run = tmp_path / "runs" / "20260101T101500Z_small_gated_n4_s1_sim"
    run.mkdir(parents=True)
    (run / "condition.json").write_text("{}")
    (run / "launcher.json").write_bytes(orjson.dumps({"pid": 0}))
    refused(["stop", "20260101"], "CRASH")
    (run.parent / run.name.replace("s1", "s2")).mkdir()
    refused(["stop", "2026"], "2 runs")
    refused(["stop", "1999"], "`1999`")


def test_a_stop_request_is_reported_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("flame.launch.folder.stop_requests.LOOK_S", 0.0)
    wanted = StopRequest()
    wanted.within(tmp_path)
    assert (wanted.why, read_request(tmp_path)) == (None, None)
    request_stop(tmp_path, "enough")
    assert wanted.why == "enough"
    wanted.on_signal("SIGTERM")
    assert (wanted.why, wanted.again) == ("SIGTERM", False)
    wanted.on_signal("SIGINT")
    assert (wanted.why, wanted.again) == ("SIGTERM", True)


@pytest.mark.parametrize(
    ("name", "seconds_later", "again"),
    [("SIGTERM", 0.3, False), ("SIGTERM", 5, True), ("SIGINT", 0.3, True)],
)
def test_the_term_of_a_batch_job_counts_once(name, seconds_later, again, monkeypatch):
    wanted = StopRequest()
    for now in (100, 100 + seconds_later):
        monkeypatch.setattr("flame.launch.folder.stop_requests.monotonic", lambda now=now: now)
        wanted.on_signal(name)
    assert (wanted.why, wanted.again) == (name, again)
