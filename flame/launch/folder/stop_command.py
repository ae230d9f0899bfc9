"""`flame stop RUN`: asks a run to end, and waits for it.

The run ends as INTERRUPTED. If its launcher isn't running any more, its remaining processes are
ended.
"""

from collections.abc import Callable
from pathlib import Path
from time import monotonic, sleep

from flame.errors import ConfigError, unknown
from flame.launch.folder.leftover_processes import clean, trace
from flame.launch.folder.run_list import run_paths, verdict_of
from flame.launch.folder.stop_requests import request_stop
from flame.store.rundir import is_run

LOOK_S = 0.1
PATIENCE_S = 60.0
"""The server and the workers get 10 s each, their process group 6 s; the rest is for a busy
machine.
"""


def stop_run(name: str, runs: Path, say: Callable[[str], None]) -> bool:
    """Ask, wait, and say how the run ended. Returns whether it has.

    Raises ConfigError if there is nothing to stop.
    """
    path = find_run(name, runs)
    alive = trace(path)
    if alive.stray:
        left = clean([alive])
        say(f"{path.name} had no launcher; {len(alive.others) - len(left)} processes were ended")
        return not left
    if not alive.going:
        raise ConfigError(
            f"`{path.name}` isn't running: {verdict_of(path)}",
            "see `flame status` for running ones",
        )
    try:
        request_stop(path, "asked by `flame stop`")
    except OSError as error:
        raise ConfigError(
            f"`{path.name}` ({verdict_of(path)}) can't be asked to stop: {error.strerror}",
            "stop it as the user who started it",
        ) from None
    if not _wait_for_end(path):
        say(
            f"{path.name} was asked to stop, but is still running after {PATIENCE_S:.0f} s"
            f" ({alive.where})"
        )
        return False
    say(f"{path.name}  {verdict_of(path)}")
    return True


def find_run(name: str, runs: Path) -> Path:
    """Find a run by path, name, or the start of its name.

    Raises ConfigError if there is none, or several.
    """
    for path in (Path(name), runs / name):
        if is_run(path):
            return path
    found = [path for path in run_paths(runs) if path.name.startswith(name)]
    if len(found) > 1:
        raise ConfigError(
            f"`{name}` matches {len(found)} runs in `{runs}`",
            f"use a longer name, such as `{found[-1].name}`",
        )
    if not found:
        raise unknown("run", name, [path.name for path in run_paths(runs)][-5:], f" in `{runs}`")
    return found[0]


def _wait_for_end(path: Path) -> bool:
    """Whether the run has a verdict and no processes within `PATIENCE_S` seconds."""
    until = monotonic() + PATIENCE_S
    while monotonic() < until:
        alive = trace(path)
        if (path / "verdict.json").is_file() and not (alive.others or alive.going):
            return True
        sleep(LOOK_S)
    return False
