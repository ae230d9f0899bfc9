"""How much chance contributes to differences in availability.

Both runs follow the same availability traces. Only the times at which their cycles close are left
to chance. So the critical values come from block permutations of the times between cycles:

- `span_measure`, for the share of time in a state. If one run takes longer by a share x, its shares
  differ by less than x. So the critical value of the relative duration also bounds them.
- `lead_measure`, for the states when cycles close. If one run is ahead by some seconds, it finds as
  many different states as change in these seconds. So the critical value is the mean lead times the
  changes of state per second.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import polars as pl

from flame.core.availability_trace import Trace
from parity.measures.statistics import mean
from parity.run_pair import Pair, Run, Window
from parity.rung import Measure


def span_measure(pair: Pair, window: Window, effect: float, tol: float, name: str) -> Measure:
    """Return a measure of `effect`, a difference between shares of time.

    Raises ValueError if no common cycle has a stamp.
    """
    real, sim = (_advances(run, window) for run in pair.runs)
    return replace(mean(real, sim, tol, name=name, relative=True, aligned=True), effect=effect)


def lead_measure(
    pair: Pair, window: Window, effect: float, tol: float, name: str, traces: Sequence[Trace]
) -> Measure:
    """Return a measure of `effect`, a share of states that differ when cycles close.

    Raises ValueError if no common cycle has a stamp.
    """
    real, sim = (_advances(run, window) for run in pair.runs)
    left = np.arange(real.len(), 0, -1) * _changes_per_s(traces, float(max(real.sum(), sim.sum())))
    return replace(
        mean(real.to_numpy() * left, sim.to_numpy() * left, tol, name=name, aligned=True),
        effect=effect,
    )


def _advances(run: Run, window: Window) -> pl.Series:
    """Return the durations of the common cycles in stamps, in seconds."""
    stamps = window.in_cycles(run.rounds)["stamp_ns"].drop_nulls() / 1e9
    return stamps - stamps.shift(1, fill_value=0.0)


def _changes_per_s(traces: Sequence[Trace], seconds: float) -> float:
    """Return how often a client changes its state, per second."""
    end = seconds * 1e9
    changes = sum(
        sum(0 < instant < min(end, trace.period or end) for instant in trace.instants)
        for trace in traces
    )
    lasting = sum(min(end, trace.period or end) for trace in traces)
    return 1e9 * changes / lasting if lasting else 0.0
