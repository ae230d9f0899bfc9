"""What must agree about two runs as a whole: how they end, and how long they take."""

from dataclasses import replace

from parity.derived.advance import clock
from parity.derived.endings import ending_of, why_incomplete
from parity.evidence import Pair, Window
from parity.rung import INV, PHYSICAL, Finding, failed, not_applicable, passed, rung, skipped

RUN_TIME_TOL = 0.2
SLACK_S = 1.0
"""In the exact tier time decides nothing, so the jitter of a short run isn't held against it."""


@rung("En", "same_ending", stage=9, tier=INV, upstream="K5")
def same_ending(pair: Pair, window: Window) -> Finding:
    """Both runs went on until a stop rule ended them, and they have the same verdict.

    All other rungs compare what both runs have, so a run that crashed early would pass them. A twin
    may end where its real run was stopped. With `--max-bin`, both must only have reached that bin.
    """
    if window.asked:
        return not_applicable("both runs reached the last bin that was asked for")
    endings = {run.side: end for run in pair.runs if (end := run.verdict) is not None}
    why = why_incomplete(pair, window)
    if why is None and endings["real"].verdict == endings["sim"].verdict:
        return passed(f"both ended as {endings['real'].verdict}", effect=0.0, tol=0.0, n=2)
    detail = [f"{side}: {end.reason}".splitlines()[0] for side, end in endings.items()]
    why = why or ", but ".join(map(ending_of, pair.runs))
    return failed(why, effect=1.0, tol=0.0, n=2, detail=detail)


@rung(
    "Kt",
    "run_time",
    stage=1,
    tier=INV,
    domain=PHYSICAL,
    needs="agg_round.clock",
    upstream="K3 K2",
    over="cycles",
)
def run_time(pair: Pair, window: Window) -> Finding:
    """The real run takes as long as its simulation says, within a fifth.

    The statistics of time judge only what is beyond chance, and in a short run little is. This
    limit holds for runs of any length, and replicates don't excuse it.

    Tolerance: less than 0.2 of the shorter time; in the exact tier also one second.
    """
    if pair.exact and pair.is_held_up:
        return skipped("faults have held up the real run")
    real, sim = (window.in_cycles(run.rounds).select(clock(run).max()).item() for run in pair.runs)
    if not real or not sim:
        return skipped("a run has no time for the compared part")
    effect = max(real, sim) / min(real, sim) - 1
    text = f"{window.cycles} {pair.word}s take {real:.2f} s for real and {sim:.2f} s simulated"
    if pair.is_forecast:
        text += f", an error of {100 * (sim / real - 1):+.1f} %"
    if effect < RUN_TIME_TOL or (pair.exact and abs(real - sim) <= SLACK_S):
        return passed(text, effect=effect, tol=RUN_TIME_TOL, n=window.cycles)
    return replace(
        failed(text, effect=effect, tol=RUN_TIME_TOL, n=window.cycles), may_be_slow=real > sim
    )
