"""The runs of a folder, with their verdicts and sizes.

A run without a verdict is GOING if its launcher is running, else it is a CRASH. A run that can't be
read is UNREADABLE.
"""

import os
from contextlib import suppress
from pathlib import Path

from flame.errors import ConfigError, TelemetryError
from flame.folders import in_order
from flame.launch.folder.leftover_processes import trace
from flame.store.files.final_scores import last_evaluation
from flame.store.rundir import RunDir, RunDirError, is_run, named_like_runs

VERDICTS = (
    "COMPLETED",
    "CONVERGED",
    "STOPPED_EARLY",
    "STALLED",
    "DID_NOT_CONVERGE",
    "WALL_CEILING",
    "CRASH",
    "INTERRUPTED",
    "STARVED",
    "DIVERGED",
    "GOING",
    "UNREADABLE",
)
"""All verdicts. GOING and UNREADABLE aren't stored, but found out here."""


def size_of(path: Path) -> int:
    """Return the size of all files below a directory, in bytes."""
    size = 0
    for folder, _, names in os.walk(path):
        for name in names:
            with suppress(OSError):
                size += os.lstat(os.path.join(folder, name)).st_size
    return size


def format_bytes(size: int) -> str:
    """Format a size, such as `1.2 MiB`."""
    power = min(3, max(0, size.bit_length() - 1) // 10)
    return f"{size / (1 << 10 * power):.{1 if power else 0}f} {('B', 'KiB', 'MiB', 'GiB')[power]}"


def folder_of(run: Path) -> Path:
    """Return the folder that a run lies in, also if the run is given as `.` or `..`."""
    return run.parent if run.name not in ("", "..") else run.resolve().parent


def run_paths(runs: Path) -> list[Path]:
    """Return all run directories, oldest first.

    Raises ConfigError if the folder can't be read.
    """
    try:
        return named_like_runs(runs)
    except OSError as error:
        raise ConfigError(
            f"`{runs}` can't be read: {error.strerror}", "use another folder: `--runs DIR`"
        ) from None


def with_renamed(runs: Path) -> list[Path]:
    """Return `run_paths`, and then the runs that the user has given other names."""
    named = run_paths(runs)
    others = {*runs.iterdir()}.difference(named) if runs.is_dir() else ()
    return [*named, *filter(is_run, in_order(others))]


def verdict_of(path: Path) -> str:
    """Return the stored verdict, or GOING, CRASH or UNREADABLE."""
    if why_unreadable(path) is not None:
        return "UNREADABLE"
    stored = RunDir(path).verdict
    if stored is not None:
        return stored.verdict
    return "GOING" if trace(path).going else "CRASH"


def why_unreadable(path: Path) -> str | None:
    """Return why a run can't be read."""
    try:
        _ = RunDir(path).verdict
    except RunDirError as error:
        return str(error)
    return None


def last_score(path: Path) -> float | None:
    """Return the last score of a run that has ended; None if it has none, or can't be read."""
    try:
        return last_evaluation(RunDir(path)).get("score")
    except TelemetryError:
        return None


def was_killed(path: Path) -> bool:
    """Whether a run without a verdict has lost its launcher. A remote worker's never had one."""
    return (path / "launcher.json").is_file() and not trace(path).going
