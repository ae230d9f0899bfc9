"""The outcome of both runs: their progress, what they learned, and how and when they ended.

`progress` and `total_updates` use the last instant that both runs reached. In the exact tier that
is a stamp, and the counts must be equal. In the fidelity tier it is an instant of each run's own
clock. One event can fall just before or after it, so a difference of one is allowed. The largest
difference is compared with chance by permuting what each cycle adds.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial

import numpy as np
import polars as pl
from numpy.typing import NDArray

from parity.derived.durations import clock
from parity.derived.endings import ending_of, why_incomplete
from parity.measures.exact_comparison import all_equal, equal, not_equal
from parity.measures.statistics import gap, mean
from parity.run_pair import AT_A_BOUND, Pair, Run, Window
from parity.rung import (
    DIAG,
    DIST,
    INV,
    PHYSICAL,
    Finding,
    Measure,
    measured,
    not_applicable,
    rung,
    skipped,
)
from parity.single_run_checks import CheckResult, check_each_run

TOL = 0.05
SHORT_S = 7200.0
"""Shorter runs get a note, because they have learned little."""
REACHED = 0.85
"""The share of its budget that a run should use."""
PROGRESS = ("agg_round.cohort", "agg_round.stamp_ns")
TOTALS = ("agg_round.accepts", "agg_round.rejects", "agg_round.committed", "agg_round.stamp_ns")

ADDED: dict[str, pl.Expr] = {
    "cycles": pl.col("cycle") * 0 + 1,
    "bins": pl.col("committed"),
    "commits": pl.col("committed"),
    "accepts": pl.col("accepts") - pl.col("accepts").shift(1, fill_value=0),
    "rejects": pl.col("rejects") - pl.col("rejects").shift(1, fill_value=0),
}
"""What one close adds to a count.

The number of contributors is no sum, so chance plays no part in it.
"""
TOOK = pl.col("_t_ns") - pl.col("_t_ns").shift(1, fill_value=0)


@rung("K8", "progress", stage=8, tier=DIST, needs=PROGRESS, upstream="K2 S2 L1", over="cycles")
def progress(pair: Pair, window: Window) -> Finding:
    """At the last instant that both runs reached, they have closed the same numbers of cycles and
    bins, with as many contributors.

    Runs that got differently far can't be compared by what they learned.

    Tolerance in the fidelity tier: a relative difference of 0.05, beyond one event.
    """

    def count(rounds: pl.DataFrame) -> dict[str, int]:
        clients = (
            rounds["cohort"].explode().struct.field("trainer").n_unique() if rounds.height else 0
        )
        return {
            "cycles": rounds.height,
            "bins": int(rounds["committed"].sum()),
            "clients": clients,
        }

    return _at_common_instant(pair, window, count)


@rung("U2", "total_updates", stage=8, tier=DIST, needs=TOTALS, upstream="K2 L1", over="cycles")
def total_updates(pair: Pair, window: Window) -> Finding:
    """At the last instant that both runs reached, they have the same numbers of accepted updates,
    refused updates and commits.

    Forward passes, bytes and time are all paid per update.

    Tolerance in the fidelity tier: a relative difference of 0.05, beyond one event.
    """

    def count(rounds: pl.DataFrame) -> dict[str, int]:
        accepts, rejects = (
            int(rounds[name][-1]) if rounds.height else 0 for name in ("accepts", "rejects")
        )
        return {"accepts": accepts, "rejects": rejects, "commits": int(rounds["committed"].sum())}

    return _at_common_instant(pair, window, count)


def _at_common_instant(
    pair: Pair, window: Window, count: Callable[[pl.DataFrame], Mapping[str, int]]
) -> Finding:
    clock = "stamp_ns" if pair.exact else "_t_ns"
    instant = min(
        (last for run in pair.runs if (last := _last(run, window, clock)) is not None), default=None
    )
    if instant is None:
        return skipped("no closed cycle has a time")
    rounds = [run.rounds.filter(pl.col(clock) <= instant) for run in pair.runs]
    real, sim = map(count, rounds)
    where = f"after {instant / 1e9:.3f} s"
    if pair.exact:
        finding = equal("counts", real, sim)
        counts = ", ".join(f"{name} {number}" for name, number in real.items())
        return replace(finding, reason=f"{where}: {counts}") if finding.ok else finding
    effects = {name: max(abs(real[name] - sim[name]) - 1, 0) / max(real[name], 1) for name in real}
    worst = max(effects, key=lambda name: effects[name])
    text = f"{where}: {worst} real {real[worst]}, sim {sim[worst]}"
    if worst in ADDED and all(frame.height for frame in rounds):
        return measured(replace(_chance(worst, *rounds), effect=effects[worst]), reason=text)
    return Finding(effects[worst] <= TOL, text, effects[worst], TOL, max(real[worst], 1))


def _last(run: Run, window: Window, clock: str) -> int | None:
    """Return the last close, by `clock`.

    If an intrusion or `--max-bin` limited the window, it is the last one in the window.
    """
    last = (window.in_cycles(run.rounds) if window.limited else run.rounds)[clock].drop_nulls()
    return int(last[-1]) if last.len() else None


def _chance(name: str, real: pl.DataFrame, sim: pl.DataFrame) -> Measure:
    """Return a measure of the difference between two rates, from cycle to cycle."""
    sides = [(_each(frame, ADDED[name]), _each(frame, TOOK)) for frame in (real, sim)]
    added, took = (sum(float(side[place].sum()) for side in sides) for place in (0, 1))
    rate = added / took if added and took else 1.0
    one, two = ((more - rate * time) / (rate * float(time.mean()) or 1.0) for more, time in sides)
    return mean(one, two, TOL, name=name)


def _each(rounds: pl.DataFrame, value: pl.Expr) -> NDArray[np.float64]:
    return rounds.select(value=value.cast(pl.Float64))["value"].to_numpy()


evaluated = partial(rung, stage=8, tier=DIST, upstream="F13 K8 L1", over="bins")


@evaluated("C1", "convergence", needs="agg_eval.version")
def convergence(pair: Pair, window: Window) -> Finding:
    """The score, such as accuracy, is the same at every model version that both runs evaluated.

    This is what users read off a simulation in the end.

    Tolerance in the fidelity tier: a mean difference of 0.05.
    """
    return _evaluate(pair, window, "score", 0.05)


@evaluated("C2", "convergence_loss", needs="agg_eval.version")
def convergence_loss(pair: Pair, window: Window) -> Finding:
    """The evaluation loss is the same at every model version that both runs evaluated.

    The loss still changes where the score is flat.

    Tolerance in the fidelity tier: a mean difference of 0.15.
    """
    return _evaluate(pair, window, "loss", 0.15)


def _evaluate(pair: Pair, window: Window, column: str, tol: float) -> Finding:
    real, sim = (_by_version(run, window, column) for run in pair.runs)
    for version in real.keys() ^ sim.keys():
        if (
            version >= window.bins
        ):  # whether the evaluation of the last commit is released within the window is chance
            real.pop(version, None), sim.pop(version, None)
    common = sorted(real.keys() & sim.keys())
    if not common:
        return skipped("no model version was evaluated in both runs")
    if pair.exact:
        return equal(
            "evaluations",
            *(
                {f"version {version}": values[version] for version in sorted(values)}
                for values in (real, sim)
            ),
        )
    are_finite = [{f"version {at}": each[at] is not None for at in common} for each in (real, sim)]
    common = [version for version in common if real[version] is not None]
    if are_finite[0] != are_finite[1] or not common:
        return equal("finite evaluations", *are_finite)
    verdict = pair.real.verdict
    short = verdict is not None and verdict.virtual_s < SHORT_S
    note = f"in less than {SHORT_S:.0f} s, learning has hardly begun" if short else ""
    one, two = ([values[version] for version in common] for values in (real, sim))
    return measured(gap(one, two, tol, name=f"mean {column} gap"), reason=note)


def _by_version(run: Run, window: Window, column: str) -> dict[int, float]:
    """Return version -> value, up to the last commit of the window.

    If a version was evaluated twice, the first value counts.
    """
    evals = (
        run.frame("agg_eval")
        .filter(pl.col("version") <= window.bins)
        .unique("version", keep="first", maintain_order=True)
    )
    return dict(evals.select("version", column).iter_rows())


@rung("K9", "time_budget", stage=9, tier=DIAG, domain=PHYSICAL, needs="verdict.verdict")
def time_budget(pair: Pair, window: Window) -> Finding:
    """How much of its time budget `stop.runtime_s` a run had spent when a cap on cycles, commits or
    accepts ended it.

    A figure over time that a cap cut short looks like one of a finished run.

    Tolerance with `--strict`: 0.85 or more.
    """
    budget = pair.condition.stop.runtime_s
    if budget is None:
        return Finding(
            True, "the condition has no time budget (`stop.runtime_s` isn't set)", n=len(pair.runs)
        )
    capped = {
        run.side: share for run in pair.runs if (share := _share_at_cap(run, budget)) is not None
    }
    if not capped:
        return Finding(
            True,
            f"no cap ended a run before its budget of {budget:g} s",
            effect=1.0,
            n=len(pair.runs),
        )
    side = min(capped, key=lambda side: capped[side])
    reason = f"a cap ended {side} after {capped[side]:.0%} of its budget of {budget:g} s"
    return Finding(
        capped[side] >= REACHED,
        reason,
        effect=capped[side],
        tol=REACHED,
        n=len(pair.runs),
        may_be_slow=False,
    )


def _share_at_cap(run: Run, budget: float) -> float | None:
    """Return the share of its budget that a run had used when a cap ended it; None if none did."""
    verdict, stop = run.verdict, run.condition.stop
    if verdict is None or verdict.verdict not in AT_A_BOUND:
        return None
    limits = {"cycles": stop.cycles, "commits": stop.rounds, "accepts": stop.accepts}
    caps = {name: cap for name, cap in limits.items() if cap is not None}
    reached = any((getattr(verdict, name) or 0) >= cap for name, cap in caps.items())
    return verdict.virtual_s / budget if reached else None


@rung("K5", "wall_ceiling", stage=9, tier=INV, domain=PHYSICAL, needs="verdict.verdict")
def wall_ceiling(pair: Pair, window: Window) -> Finding:
    """Neither run hit the ceiling of wall time.

    The ceiling is a failsafe. A run that hits it was too slow for its budget.
    """
    if window.asked:
        return not_applicable("both runs reached the last bin that was asked for")
    return check_each_run(pair.runs, check_wall_ceiling, "verdicts")


def check_wall_ceiling(run: Run) -> CheckResult:
    """Check that the run didn't hit the ceiling of wall time."""
    verdict = run.verdict
    if verdict is None:
        return CheckResult(0)
    return CheckResult(
        1, [f"{verdict.verdict}: {verdict.reason}"] if verdict.verdict == "WALL_CEILING" else []
    )


# ---- What must agree about two runs as a whole: how they end, and how long they take.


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
        return all_equal(f"both ended as {endings['real'].verdict}", 2)
    detail = [f"{side}: {end.reason}".splitlines()[0] for side, end in endings.items()]
    why = why or ", but ".join(map(ending_of, pair.runs))
    return not_equal(why, 1.0, 2, detail)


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
    is_near = effect < RUN_TIME_TOL or (pair.exact and abs(real - sim) <= SLACK_S)
    may_be_slow = is_near or real > sim
    return Finding(is_near, text, effect, RUN_TIME_TOL, window.cycles, may_be_slow=may_be_slow)
