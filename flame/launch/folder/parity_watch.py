"""`flame parity --watch`: compare again whenever a run has ended.

The folders are checked every two seconds, until `--for` is over or Ctrl-C is pressed.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from time import monotonic, sleep

from flame.store.rundir import has_ended

POLL_S = 2.0
"""Seconds between two checks of the folders."""

Seen = frozenset[tuple[Path, int]]


def watch(
    check: Callable[[], int],
    folders: Sequence[Path],
    seconds: float,
    pause: Callable[[float], None] = sleep,
) -> int:
    """Call `check` now, and again whenever a run has ended in `folders`.

    Returns the exit code of the last call, after `seconds` or Ctrl-C.
    """
    code, end = 2, monotonic() + seconds
    seen: Seen | None = None
    try:
        while True:
            now = ended_runs(folders)
            if now != seen:
                code, seen = check(), now
            left = end - monotonic()
            if left <= 0:
                return code
            pause(min(POLL_S, left))
    except KeyboardInterrupt:
        return code


def ended_runs(folders: Sequence[Path]) -> Seen:
    """Return the ended runs in `folders`, each with the time at which it ended (ns)."""
    verdicts = [
        file
        for folder in folders
        for file in (folder / "verdict.json", *folder.glob("*/verdict.json"))
        if has_ended(file.parent)
    ]
    return Seen((file.parent, file.stat().st_mtime_ns) for file in verdicts)
