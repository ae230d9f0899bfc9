"""Oort's pacer: how slow a client may be before its score is reduced (OSDI'21, section 4.3, and
its code).

Clients that are slower than the preferred duration T, a percentile of all modelled durations, get
a penalty. At every `step`-th cycle from the second on, the pacer compares the utility gained by
exploitation in the last two windows of `step` cycles, W1 and W2:

    |W2 - W1| <= 0.1 W1    slow clients are needed       percentile + delta, at most 100
    |W2 - W1| >= 5 W1      utility changes fast anyway    percentile - delta, at least delta

The utility of a window is the sum over its cycles of sum(U) / (n + 1e-4), over the n exploited
updates accepted in the cycle. The published code counts the updates that returned before the next
selection. Here an update counts in the cycle in which it is accepted. In a synchronous loop this is
the same, and in an asynchronous one no update is missed. Cycles are numbered from 1.
A dropped straggler counts with the mean U of its round, as in the published code.

Where a commit takes many cycles, the pacer can count commits instead. Then "cycle" stands for the
version of the model here, and an update counts for the version of the last selection before it.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from flame.policies.select.view import Feedback, TrainerHistory


class Pacing(NamedTuple):
    """Settings of the pacer. step: cycles per window; delta: in percent."""

    step: int
    delta: float
    counts_commits: bool = False


class Pacer(NamedTuple):
    """State of the pacer.

    percentile: of the durations, for T.
    cycle: of the last selection.
    out: exploited clients whose update hasn't been accepted, with their number of accepted updates
        at selection.
    gains: (cycle, U) of the accepted ones, as far back as two windows reach.
    """

    percentile: float
    cycle: int = 0
    out: tuple[tuple[str, int], ...] = ()
    gains: tuple[tuple[int, float], ...] = ()


def advance_pacer(
    pacer: Pacer, pacing: Pacing, nodes: Mapping[str, TrainerHistory | Feedback], cycle: int
) -> Pacer:
    """Return the pacer for `cycle`, after adding accepted updates and completed windows."""
    back = [nodes[node] for node, count in pacer.out if nodes[node].count > count]
    out = tuple((node, count) for node, count in pacer.out if nodes[node].count == count)
    gains = pacer.gains + tuple(
        (pacer.cycle if pacing.counts_commits else node.last + 1, node.utility) for node in back
    )
    if cycle == pacer.cycle:
        return pacer._replace(out=out, gains=gains)
    percentile = pacer.percentile
    for boundary in range((pacer.cycle // pacing.step + 1) * pacing.step, cycle + 1, pacing.step):
        percentile = _next_percentile(percentile, pacing, gains, boundary)
    oldest = cycle - 2 * pacing.step
    return Pacer(percentile, cycle, out, tuple(gain for gain in gains if gain[0] >= oldest))


def after_selection(
    pacer: Pacer,
    nodes: Mapping[str, TrainerHistory | Feedback],
    chosen: Iterable[str],
    exploited: Iterable[str],
) -> Pacer:
    """Return the pacer after a selection.

    A client that is selected again was free, so nothing more comes from its earlier assignment.
    """
    again = frozenset(chosen)
    out = [entry for entry in pacer.out if entry[0] not in again]
    return pacer._replace(out=(*out, *((node, nodes[node].count) for node in exploited)))


def _next_percentile(
    percentile: float, pacing: Pacing, gains: Iterable[tuple[int, float]], boundary: int
) -> float:
    step, delta = pacing.step, pacing.delta
    if boundary < 2 * step:
        return percentile
    before, now = (_window(gains, boundary - (2 - half) * step, step) for half in (0, 1))
    if abs(now - before) <= 0.1 * before:
        return min(100.0, percentile + delta)
    if abs(now - before) >= 5 * before:
        return max(delta, percentile - delta)
    return percentile


def _window(gains: Iterable[tuple[int, float]], start: int, step: int) -> float:
    """Return the utility of the window of `step` cycles that begins at `start`."""
    by_cycle: dict[int, list[float]] = defaultdict(list)
    for cycle, utility in gains:
        if start <= cycle < start + step:
            by_cycle[cycle].append(utility)
    return sum(sum(utilities) / (len(utilities) + 1e-4) for utilities in by_cycle.values())
