"""Tells a script, by the log, that a run didn't get to its last round.

A warning would fail gates that expect such an ending. A crash is logged where it happens.
"""

from collections.abc import Sequence

from flame.launch.ended_run import Run
from flame.launch.ui import Ui
from flame.store.rundir import RunDir
from flame.system.warning import Notice, inform, tell

BAD = ("STARVED", "DIVERGED", "WALL_CEILING")


def log_ending(run: Run, ui: Ui) -> None:
    """Log a bad ending, unless the display has its own way to show it."""
    has_own = (getattr(type(ui), name, None) != vars(Ui)[name] for name in ("ended", "on_notice"))
    if run.verdict in BAD and not any(has_own):
        how = _in_words(run.verdict, run.commits, run.reason)
        tell(Notice(f"the run `{run.path}` has ended as {how}", topic="verdict"))


def log_endings(runs: Sequence[RunDir]) -> None:
    """Log one line for the bad endings of a study."""
    ends = {run.path: end for run in runs if (end := run.verdict) and end.verdict in BAD}
    if ends:
        path, end = next(iter(ends.items()))
        inform(
            f"{len(ends)} of {len(runs)} runs have ended badly, such as `{path}` as"
            f" {_in_words(end.verdict, end.commits, end.reason)}"
        )


def _in_words(verdict: str, commits: int, reason: str) -> str:
    first_line = reason.partition("\n")[0]
    return f"{verdict} after {commits} rounds: {first_line}"
