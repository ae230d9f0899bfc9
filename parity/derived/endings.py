"""How the runs of a pair ended, and whether that leaves a part of them uncompared."""

from parity.run_pair import BY_RULES, Pair, Run, Window


def why_incomplete(pair: Pair, window: Window) -> str | None:
    """Say why less was compared than was asked for; None if nothing is missing."""
    if window.asked:
        return None
    cut_short = [
        ending_of(run)
        for run in pair.runs
        if not pair.repeats_stop and (run.verdict is None or run.verdict.verdict not in BY_RULES)
    ]
    return ", and ".join(cut_short) or window.cut


def ending_of(run: Run) -> str:
    """Return text such as `real ended as CRASH after 2 cycles`."""
    how = "has no verdict" if run.verdict is None else f"ended as {run.verdict.verdict}"
    return f"{run.side} {how} after {run.rounds.height} {run.word}s"
