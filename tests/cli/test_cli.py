"""The command line on small runs: exit codes, lists and replays. Also what importing it costs."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import orjson
import pytest
from typer.main import get_command

from flame.cli.entry import GROUPS, app
from flame.cli.screens import run_batch
from flame.launch.folder.leftover_processes import RunProcesses
from flame.launch.preflight import findings
from flame.launch.run import RunJob
from flame.store.rundir import RunDir, RunName
from tests.cli.fixtures import terminal

HEAVY = ("torch", "transformers", "polars", "numpy", "scipy", "h5py", "matplotlib")


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [["--help"], ["run", "--help"]])
def test_help_imports_nothing_heavy(arguments: list[str]) -> None:
    code = (
        "import sys, flame.cli as cli\n"
        f"sys.argv = ['flame', *{arguments!r}]\n"
        "try: cli.main()\n"
        "except SystemExit as end: assert not end.code\n"
        f"print([name for name in {HEAVY!r} if name in sys.modules], file=sys.stderr)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert "Usage: flame" in done.stdout
    assert done.stderr.strip() == "[]"


def test_without_a_run_set_all_are_listed(flame: Any) -> None:
    result = flame("run", "--verbose")
    assert result.exit_code == 2
    assert "four clients on made-up data" in result.stderr
    assert "flame run small --mode both" in result.stderr
    assert "toy-rates" in result.stderr


def test_a_dry_run_prints_and_starts_nothing(flame: Any, tmp_path: Path) -> None:
    result = flame("run", "small", "--dry-run", "--mode", "both", "--no-wait")
    assert result.exit_code == 0
    assert "simulated and real" in result.stdout
    assert "no problems found" in result.stdout
    assert not (tmp_path / "runs").exists()


@pytest.mark.slow
def test_a_run_set_ends_with_a_table(flame: Any, tmp_path: Path) -> None:
    result = flame("run", "small", "--seeds", "1,2", "--level", "commits")
    assert result.exit_code == 0, result.output
    names = [RunName.parse(path.name) for path in sorted((tmp_path / "runs").iterdir())]
    assert [
        (name.run_set, name.baseline, name.clients, name.seed, name.world) for name in names if name
    ] == [
        ("small", "gated", 4, 1, "sim"),
        ("small", "gated", 4, 2, "sim"),
        ("small", "plain", 4, 1, "sim"),
        ("small", "plain", 4, 2, "sim"),
    ]
    assert result.stdout.count("COMPLETED") == 4
    assert "simulated time" in result.stdout
    assert "[sim] COMPLETED: 5 cycles" in result.stderr
    assert all(RunDir(path).disagreement() is None for path in (tmp_path / "runs").iterdir())


@pytest.mark.slow
@pytest.mark.parametrize(("width", "shown"), [(140, True), (60, False)])
def test_a_narrow_terminal_shows_the_most_important_columns(
    flame: Any, monkeypatch: pytest.MonkeyPatch, width: int, shown: bool
) -> None:
    terminal(monkeypatch, width)
    result = flame("run", "small", "--only", "plain")
    head, row = result.stdout.splitlines()[-2:]
    assert row.split()[:1] == ["plain"]
    assert "COMPLETED" in row
    assert ("commits" in head) == shown
    assert "time" in head
    assert len(head) <= width
    listed = flame("runs").stdout.splitlines()
    assert "COMPLETED" in listed[1]
    assert ("simulated time" in listed[0]) == shown


@pytest.mark.slow
def test_flags_reach_the_stored_condition(flame: Any, tmp_path: Path) -> None:
    flame("run", "small", "--only", "gated", "--agg-goal", "1", "--wire", "roundtrip")
    (path,) = (tmp_path / "runs").iterdir()
    run = RunDir(path)
    assert (run.condition.buffer_size, run.world.wire) == (1, "roundtrip")


@pytest.mark.slow
def test_a_failed_run_does_not_stop_the_others(flame: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    make = RunJob.make

    def breaks(job: RunJob, ui: Any) -> Any:
        if job.condition.baseline == "gated":
            raise OSError("the disk is full")
        return make(job, ui)

    monkeypatch.setattr(RunJob, "make", breaks)
    result = flame("run", "small")
    assert result.exit_code == 1
    assert "CRASH OSError: the disk is full" in result.stderr
    assert "COMPLETED" in result.stdout


def test_an_interrupted_run_stops_the_others(
    flame: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    made = run_batch.Run(tmp_path, "INTERRUPTED", "SIGINT", 1, 1, 1, 1.0, 1.0, 1.0)
    monkeypatch.setattr(RunJob, "make", lambda *args, **rest: made)
    result = flame("run", "small", "--seeds", "1,2,3")
    assert result.exit_code == 1
    assert "5 runs were not started" in result.stderr


def test_a_listed_run_without_a_verdict_is_a_crash(flame: Any, tmp_path: Path) -> None:
    assert "no runs in runs" in flame("runs").stdout
    flame("run", "small")
    crashed = sorted((tmp_path / "runs").iterdir())[0]
    (crashed / "verdict.json").unlink()
    (crashed / "launcher.json").write_bytes(orjson.dumps({"pid": 0}))
    listed = flame("runs").stdout
    assert [line.split()[2] for line in listed.splitlines()[1:]] == ["CRASH", "COMPLETED"]
    status = flame("status")
    assert status.exit_code == 0
    assert f"{crashed.name}  CRASH" in status.stdout
    assert "no run is going on" in status.stdout


def test_a_run_replays_from_the_command_line(flame: Any, refused: Any, tmp_path: Path) -> None:
    flame("run", "small", "--only", "gated")
    (path,) = (tmp_path / "runs").iterdir()
    whole = flame("replay", str(path))
    assert whole.exit_code == 0
    assert whole.stdout.count("identical") >= 2
    steps = flame("replay", str(path), "--node", "aggregator", "--until", "8", "--print")
    assert steps.exit_code == 0
    assert "server: Started()" in steps.stdout or "Started(" in steps.stdout
    assert flame("replay", str(path), "--node", "t9").exit_code == 2
    last = sum(int(line.split()[1]) for line in whole.stdout.splitlines()) - 1
    assert f"{last + 1} steps, identical" in flame("replay", str(path), "--until", str(last)).stdout
    for step in (-1, last + 1, 999_999):
        refused(
            ["replay", str(path), "--until", str(step)],
            f"--until {step}",
            path.name,
            f"0 to {last}",
        )
    assert flame("replay", str(tmp_path)).exit_code == 2


@pytest.mark.slow
def test_a_run_without_blobs_cannot_be_replayed(flame: Any, tmp_path: Path) -> None:
    flame("run", "small", "--only", "gated", "--blobs", "none")
    (path,) = (tmp_path / "runs").iterdir()
    result = flame("replay", str(path))
    assert result.exit_code == 1
    assert "blobs: none" in result.stdout


@pytest.mark.slow
@pytest.mark.real
def test_a_pair_is_run_compared_and_scored(flame: Any, tmp_path: Path) -> None:
    result = flame("run", "small", "--mode", "both", "--only", "plain", "--yes", "--no-wait")
    table = result.stdout.splitlines()[-2:]
    assert "equal, bit for bit" in table[-1]
    for path in (tmp_path / "runs").iterdir():
        (pair,) = orjson.loads((path / "parity.json").read_bytes())["pairs"]
        assert (pair["verdict"], result.exit_code) == ("EQUAL", 0), result.output


@pytest.mark.slow
def test_clean_ends_leftover_processes_and_the_run_starts(
    flame: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    stray, ended = RunProcesses(Path("runs/old"), None, (123456,)), list[Any]()
    monkeypatch.setattr(findings, "traces", lambda runs: [] if ended else [stray])
    monkeypatch.setattr(findings, "clean", ended.append)
    assert flame("run", "small", "--dry-run").exit_code == 2
    assert flame("run", "small", "--only", "plain", "--clean").exit_code == 0
    assert ended == [[stray]]


@pytest.mark.slow
def test_an_error_in_the_comparison_is_reported_and_the_runs_stay(
    flame: Any, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def breaks(*paths: Any) -> None:
        raise KeyError("accepted")

    make = RunJob.make
    monkeypatch.setattr(RunJob, "make", lambda job, ui: make(RunJob(job.condition, runs=tmp_path)))
    monkeypatch.setattr("flame.launch.pair.needs_twin", lambda real: False)
    monkeypatch.setattr(run_batch, "compare", breaks)
    result = flame("run", "small", "--mode", "both", "--no-wait")
    assert result.exit_code == 1
    assert result.stdout.count("not compared: KeyError: 'accepted'") >= 2
    assert flame("run", "small", "--mode", "both", "--no-wait", "--no-parity").exit_code == 0


def test_every_command_is_in_one_group() -> None:
    names = [name for group in GROUPS.values() for name in group]
    assert sorted(names) == sorted(get_command(app).commands)  # type: ignore[attr-defined]


@pytest.mark.slow
@pytest.mark.parametrize("how", [{"LC_ALL": "C"}, {"PYTHONIOENCODING": "ascii"}])
def test_help_on_a_terminal_without_unicode(how: dict[str, str]) -> None:
    code = "from flame.cli import main; main()"
    line = [sys.executable, "-c", code, "run", "--help-all"]
    done = subprocess.run(line, capture_output=True, env=os.environ | how, check=True)
    assert "--max-runtime" in done.stdout.decode("ascii")
