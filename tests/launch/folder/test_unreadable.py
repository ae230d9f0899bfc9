"""Runs that can't be read, because they are broken or belong to another user.

They are reported, and don't prevent other runs from being used.
"""

import shutil
from pathlib import Path
from typing import Any

import pytest

from flame.figures.script_plots import runs_by_name
from flame.launch.folder import prune_command
from flame.telemetry.checksums import NAME as CHECKSUMS
from tests.launch.made_up import make
from tests.refusals import assert_refused


@pytest.fixture
def pair(flame: Any, tmp_path: Path) -> tuple[Path, Path]:
    """Two complete runs, the older one first."""
    for seed in ("1", "2"):
        assert flame("run", "small", "--only", "gated", "--seeds", seed).exit_code == 0
    one, other = sorted((tmp_path / "runs").iterdir())
    return one, other


def test_runs_of_another_user_are_listed_and_kept(
    flame: Any, inaccessible: Any, tmp_path: Path
) -> None:
    runs = tmp_path / "runs"
    mine, theirs = make(runs, 2), inaccessible(make(runs, 1))
    for command in (["runs", "--size"], ["runs", "--verdict", "unreadable"], ["status"]):
        shown = flame(*command)
        assert shown.exit_code == 0, shown.output
        assert f"{theirs.name}" in shown.stdout
        assert "UNREADABLE" in shown.stdout
        assert (mine.name in shown.stdout) == ("--size" in command)
    assert "Permission denied" in flame("status").stdout
    assert "UNREADABLE" in flame("stop", theirs.name).stderr
    assert flame("runs", "prune", "--keep", "0", "--yes").exit_code == 0
    assert (mine.exists(), theirs.exists()) == (False, True)


def test_plotting_a_run_of_another_user_is_refused(inaccessible: Any, tmp_path: Path) -> None:
    theirs = inaccessible(make(tmp_path / "runs", 1))
    assert_refused(lambda: runs_by_name([str(theirs)]), theirs.name, "Permission denied")


def test_runs_that_cannot_be_removed_are_named_and_the_others_are_removed(
    flame: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    mine, theirs = (make(tmp_path / "runs", days) for days in (1, 2))
    remove = prune_command.shutil.rmtree

    def guarded(path: Path) -> None:
        if path.name == theirs.name:
            raise PermissionError(13, "Permission denied")
        remove(path)

    monkeypatch.setattr(prune_command.shutil, "rmtree", guarded)
    result = flame("runs", "prune", "--keep", "0", "--yes")
    assert result.exit_code == 1
    assert theirs.name in result.stdout
    assert "Permission denied" in result.stdout
    assert (mine.exists(), theirs.exists()) == (False, True)


@pytest.mark.parametrize("command", ["runs", "status", "runs prune --keep 1"])
def test_a_folder_of_another_user_is_refused(
    refused: Any, inaccessible: Any, tmp_path: Path, command: str
) -> None:
    make(tmp_path / "runs", 1)
    inaccessible(tmp_path / "runs")
    refused(command.split(), "`runs`", "Permission denied")


def test_a_corrupt_run_is_listed_as_corrupt(flame: Any, tmp_path: Path) -> None:
    run = make(tmp_path / "runs", 1)
    (run / "verdict.json").write_text("{")
    assert run.name in flame("runs", "--verdict", "UNREADABLE").stdout
    status = flame("status").stdout
    assert f"{run.name}  UNREADABLE" in status
    assert "verdict.json`" in status


@pytest.mark.slow
@pytest.mark.parametrize("paths", [["runs"], ["{mine}", "{theirs}"]])
def test_runs_are_checked_although_one_is_inaccessible(
    flame: Any, inaccessible: Any, pair: Any, paths: list[str]
) -> None:
    mine, theirs = pair
    inaccessible(theirs)
    named = [path.format(mine=mine, theirs=theirs) for path in paths]
    result = flame("check", *named)
    assert result.exit_code == (0 if paths == ["runs"] else 2), "who names it wants it checked"
    assert mine.name in result.stdout
    assert theirs.name in result.stderr
    assert "Permission denied" in result.stderr


@pytest.mark.slow
@pytest.mark.parametrize("command", ["replay", "resume", "replicate"])
def test_a_command_on_an_inaccessible_run_is_refused(
    refused: Any, inaccessible: Any, pair: Any, command: str
) -> None:
    refused([command, str(inaccessible(pair[0]))], pair[0].name, "Permission denied")


@pytest.mark.slow
def test_a_sweep_has_no_score_of_a_run_without_telemetry(
    flame: Any, pair: Any, sections: dict[str, Any]
) -> None:
    sections["sweeps"] = {
        "all": {
            "run_set": "small",
            "seeds": [1, 2],
            "only": ["gated"],
            "list": [{"buffer_size": 2}],
        }
    }
    whole = flame("sweep", "all", "--dry-run").stdout
    shutil.rmtree(pair[1] / "telemetry")
    half = flame("sweep", "all", "--dry-run")
    assert half.exit_code == 0, half.output
    assert "2/2" in whole
    assert "2/2" in half.stdout
    shutil.rmtree(pair[0] / "telemetry")
    assert "-" in flame("sweep", "all", "--dry-run").stdout.splitlines()[-1].split()
    assert flame("runs").stdout.count("COMPLETED") == 2


@pytest.mark.slow
def test_corrupt_telemetry_gives_one_message(flame: Any, pair: Any, tmp_path: Path) -> None:
    shutil.rmtree(pair[0] / "telemetry" / "compacted")
    (pair[0] / CHECKSUMS).unlink()
    (pair[0] / "telemetry" / "sim-1.blocks").write_bytes(b"garbage\n")
    run = str(pair[0])
    fork = ["resume", run, "--fork-at", "2", "--set", "buffer_size=1"]
    for command in (["export", "csv", run, "--out", "out"], ["export", "trace", run], fork):
        result = flame(*command)
        assert (result.exit_code, result.stderr.count("is corrupt")) == (2, 1), result.output
    assert not list(tmp_path.glob("out/*"))
