"""How long each cycle took, next to the modelled duration of its slowest client.

Durations are read from the run's own clock: the wall clock of a real run, the virtual clock of a
simulation. Stamps would hide every difference, because they are equal by design in the exact tier.
"""

import polars as pl

from parity.evidence import Run, Window


def advances(run: Run, window: Window) -> pl.DataFrame:
    """Return the durations of the cycles in `window`, in order: cycle, advance_s, slowest_s.

    advance_s: seconds since the previous cycle closed.
    slowest_s: longest modelled duration in the cohort, transfers included.

    Cycles without one of these values are left out.
    """
    return window.in_cycles(run.derived(_advances))


def clock(run: Run) -> pl.Expr:
    """Return an expression for `run.rounds`: the run's own clock at the close, in seconds."""
    return pl.col(run.clock) / (1 if run.clock == "wall_s" else 1e9)


def _advances(run: Run) -> pl.DataFrame:
    at = clock(run)
    rounds = run.rounds.select("cycle", "cohort", advance_s=at - at.shift(1, fill_value=0.0))
    return (
        rounds.select("cycle", "advance_s")
        .join(_slowest(run), on="cycle", how="left", maintain_order="left")
        .drop_nulls()
    )


def _slowest(run: Run) -> pl.DataFrame:
    delays = run.frame("dispatch", "id", "delay_ns").unique("id")
    joined = run.members.select("cycle", "id").join(delays, on="id", how="inner")
    return joined.group_by("cycle").agg(slowest_s=pl.col("delay_ns").max() / 1e9)
